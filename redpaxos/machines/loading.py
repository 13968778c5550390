"""User-defined state machines in a backup: their images, and the commands that load them into a new cluster."""

from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec
from msgspec import Struct
from msgspec.msgpack import encode

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.machines.port import Machine, SessionMachine

LOADER = "/restore-machines"
"""The machine name to which operations for the loader are addressed."""


class Image(Struct, frozen=True, array_like=True):
    """A machine's snapshot and digest.

    `sessions` lists the sessions that were open when the snapshot was taken. `is_used` means that the digest differed
    from that of a new machine.
    """

    digest: int
    parts: list[bytes]
    sessions: list[int]
    is_used: bool

    def load_into(self, machine: Machine) -> None:
        """Restore the image into a new machine. Raise ValueError if the resulting state differs.

        The image's open sessions are ended, since a new cluster reuses their numbers.
        """
        if self.parts:
            machine.restore(iter(self.parts))
        if machine.digest() != self.digest:
            raise ValueError("it has another digest than when it was saved")
        if isinstance(machine, SessionMachine):
            for session in self.sessions:
                machine.end_session(session)


class LoadPiece(Struct, frozen=True, array_like=True):
    """Adds a chunk of a machine's encoded image, unless the loader already has it.

    The last chunk triggers the restore of the machine.
    """

    machine: str
    number: int
    content: bytes
    is_last: bool


class Loader:
    """Collects images from the log while the key-value store is being restored.

    Its state is part of the replica's snapshots.
    """

    def __init__(
        self,
        machines: Mapping[str, Machine],
        first_digests: Mapping[str, int],
        store: KeyValue | None,
        on_missing: Callable[[str], None],
    ) -> None:
        """`on_missing` gets the name of a machine whose image is complete, but which this replica lacks."""
        self._on_missing = on_missing
        self._machines = machines
        self._first_digests = first_digests
        self._store = store
        # The chunks received for each machine; None once it is restored.
        self._pieces: dict[str, list[bytes] | None] = {}

    def execute(self, command: bytes) -> bytes:
        """Execute a LoadPiece. An exception becomes the command's result."""
        piece = msgspec.msgpack.decode(command, type=LoadPiece)
        pieces = self._pieces.get(piece.machine, [])
        if pieces is None or piece.number < len(pieces):
            # The client has retried a chunk.
            return b""
        # Chunks are accepted only during a restore, and only in order.
        is_restoring = self._store is not None and self._store.is_restoring
        if not is_restoring or piece.number > len(pieces):
            raise ValueError("no restore has come to this piece")
        if not piece.is_last:
            pieces.append(piece.content)
            self._pieces[piece.machine] = pieces
            return b""
        if piece.machine not in self._machines:
            self._on_missing(piece.machine)
        machine = self._machines[piece.machine]
        # A machine can be restored only while it is in its initial state.
        if machine.digest() != self._first_digests[piece.machine]:
            raise ValueError("it has other data")
        msgspec.msgpack.decode(b"".join((*pieces, piece.content)), type=Image).load_into(machine)
        self._pieces[piece.machine] = None
        return b""

    def snapshot(self) -> Iterator[bytes]:
        """Return one part per chunk and per restored machine. A cluster that has loaded nothing has no parts."""
        restored = [(name, None) for name, pieces in self._pieces.items() if pieces is None]
        collected = [(name, piece) for name, pieces in self._pieces.items() for piece in pieces or ()]
        return map(encode, [*restored, *collected])

    def restore(self, parts: Iterable[bytes]) -> None:
        """Load the chunks from a snapshot."""
        for part in parts:
            name, piece = msgspec.msgpack.decode(part, type=tuple[str, bytes | None])
            self._pieces[name] = None if piece is None else [*(self._pieces.get(name) or ()), piece]
