"""Know which keys must exist of those that end by themselves: with the session that wrote them last, or with their time to live."""

from msgspec import Struct

from redpaxos.paxos.machines.kv.messages import (
    KEY_VALUE,
    CompareAndSet,
    Delete,
    Deleted,
    Expiring,
    Malformed,
    Put,
    Written,
    command_decoder,
    decode_result,
)
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import PREFIX


class Write(Struct):
    """The last write to a key. `session` is 0 unless the key is ephemeral, and `ttl` is 0 unless it has a time to live."""

    command: bytes
    revision: int
    session: int
    ttl: float
    started_at: int | None = None


class EphemeralKeys:
    """Track the keys with the prefix of ephemeral keys. No transaction writes these keys."""

    def __init__(self) -> None:
        self._writes: dict[str, Write] = {}
        # The writes whose time has ended since SessionLeases last read this, and how many there were in all.
        self.expired: list[Write] = []
        self.expired_count = 0
        # What is wrong with a command that was executed as in another release than the log named; empty if none was.
        self.wrong_release = ""

    @property
    def names(self) -> tuple[str, ...]:
        """Return all these keys, sorted."""
        return tuple(sorted(self._writes))

    def note(self, session: int, machine: str, command: bytes, body: bytes, release: int) -> None:
        """Record a command that a session had executed while the log named this release, and its result."""
        if machine != KEY_VALUE:
            return
        asked, ttl = command_decoder.decode(command), 0.0
        if isinstance(asked, Expiring):
            if isinstance(decode_result(body), Malformed) != (release == 1):
                self.wrong_release = f"{asked} has the result {decode_result(body)}, while the log names release {release}"
            ttl, asked = asked.ttl, asked.write
        if not isinstance(asked, Put | CompareAndSet | Delete) or not asked.key.startswith(PREFIX):
            return
        result = decode_result(body)
        if isinstance(result, Deleted):
            self._writes.pop(asked.key, None)
        elif isinstance(result, Written) and not isinstance(asked, Delete):
            self._writes[asked.key] = Write(command, result.revision, session if asked.ephemeral else 0, ttl)

    def end(self, session: int) -> None:
        """Delete the ephemeral keys of a session that has ended."""
        self._writes = {key: write for key, write in self._writes.items() if write.session != session}

    def tick(self, revision: int, clock: int) -> None:
        """Start the times of the writes up to this revision, and delete the keys whose time is over."""
        for key, write in list(self._writes.items()):
            if write.started_at is None:
                write.started_at = clock if write.ttl and write.revision <= revision else None
            elif clock - write.started_at >= write.ttl * 1000 + 1:
                self.expired.append(self._writes.pop(key))
                self.expired_count += 1
