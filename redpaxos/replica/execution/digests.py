"""Computes a replica's digests, and compares them with the majority's (consistency_check.py).

A running digest covers all results. When a batch requests a digest, a digest of the sessions and machines is added. A
later batch may contain the majority's digest for that slot, and a replica with a different digest must stop. A replica
that replays its log compares only the results, because another version of a machine may compute its digest differently.

Since CHECKSUM_RELEASE, a running hash also covers the log: the revisions, chosen value and notes of each slot with
entries. A replay recomputes this hash from the stored slots and compares it too. The hash occupies separate bits of a
requested digest, because a diverged log and a diverged state need different repairs.

If a command's result is an exception, the digest includes only its type (machines/raised.py).
"""

from collections import OrderedDict
from collections.abc import Iterable, Mapping

from zlib_ng.zlib_ng import crc32

from redpaxos.machines.class_port import OLD_STATE_ADVICE, ClassMachine
from redpaxos.paxos.machines.port import Machine
from redpaxos.protocol.errors import LogDiffersError, NoMajorityDigestError, StateDiffersError
from redpaxos.protocol.messages.wire import Result, ResultKind
from redpaxos.protocol.releases import CHECKSUM_RELEASE
from redpaxos.protocol.slots.forms import chosen_checksum
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Batch, MajorityDigest, Upgrade
from redpaxos.replica.execution.sessions import Sessions, raised_in

# The majority's digest arrives within a few batches, or never.
_DIGEST_COUNT = 100

# The lowest bits of a requested digest cover the state, and the others cover the results.
_STATE_BITS = 30
# The layout of a digest that covers the log, from the highest bits down: log, results, state.
_LOG_BITS = 20
_RESULT_BITS = 20
_SHORT_STATE_BITS = 22

# Distinguishes an exception from a result that equals the name of the exception's type.
_RAISED_PREFIX = b"\xffraised\0"


def _seed(first_revision: int) -> int:
    return crc32(b"%d" % first_revision)


class Digests:
    """The digests of one replica, and the slot up to which they have matched the majority's."""

    def __init__(self, machines: Mapping[str, Machine], initial_digests: Mapping[str, int]) -> None:
        self._machines = machines
        # Requested digests omit machines that still have their initial digest, so adding a machine later does not
        # invalidate the digests in the log.
        self._initial_digests = initial_digests
        # A checksum of all results so far, in order.
        self.of_results = 0
        # The running hash of the log's entries; None before CHECKSUM_RELEASE.
        self.of_log: int | None = None
        # The slot of the upgrade that started that hash, or 0 if it came from a snapshot.
        self._log_start_slot = 0
        # The digests of the most recent slots that requested one since this replica started.
        self._by_slot: OrderedDict[int, int] = OrderedDict()
        # The last slot in which a command raised, until the log confirms a digest of that slot or a later one.
        self.raised_slot: int | None = None
        # Whether the log has confirmed a digest that this replica computed since its start.
        self.is_confirmed = False

    def add_results(self, replies: Iterable[tuple[str, Result]]) -> None:
        """Add the results of a slot, each with its client, to the running digest."""
        for client, result in replies:
            # Nearly all results are DONE, so skip the function call for them.
            raised = None if result.kind is ResultKind.DONE else raised_in(result)
            compared = result.bodies if raised is None else (_RAISED_PREFIX, raised.type_name.encode())
            # Hash the results one at a time, because together they may be large.
            self.of_results = crc32(b"".join((client.encode(), *compared)), self.of_results)

    def add_erasures(self, digest: int) -> None:
        """Add the digest of all erased revisions to the running digest, as the result of an erasure."""
        self.of_results = crc32(b"%d" % digest, self.of_results)

    def add_slot(self, learned: Learned, batch: Batch) -> None:
        """Add a slot's entries to the running hash of the log, before the slot is executed.

        The hash is seeded with the log's revision at the upgrade. So it covers the number of earlier entries, but not
        their content.
        """
        if self.of_log is None:
            if not any(type(action) is Upgrade and action.release >= CHECKSUM_RELEASE for action in batch.actions):
                return
            self.of_log = _seed(learned.first_revision)
            self._log_start_slot = learned.slot
        if learned.command_count:
            checksum = chosen_checksum(learned.value, batch)
            entries = b"%d %d %d;" % (learned.first_revision, learned.command_count, checksum)
            self.of_log = crc32(learned.notes, crc32(entries, self.of_log))

    @property
    def has_entries(self) -> bool:
        """Whether the log has ever had an entry. Before CHECKSUM_RELEASE that is unknown, and this is true."""
        return self.of_log != _seed(first_revision=1)

    def after(self, slot: int) -> int:
        """Return the digest that was taken after this slot, or 0 if the slot requested no digest or is too old."""
        return self._by_slot.get(slot, 0)

    def take(self, slot: int, sessions: Sessions) -> None:
        """Store a digest of all results and of the state after this slot."""
        digests = [(name, machine.digest()) for name, machine in sorted(self._machines.items())]
        machines = [(name, digest) for name, digest in digests if digest != self._initial_digests[name]]
        state = f"{sessions.clock} {sessions.opened_count} {len(sessions)} {machines}"
        of_state = crc32(state.encode())
        if self.of_log is None:
            self._by_slot[slot] = _append_bits(self.of_results, of_state, _STATE_BITS)
        else:
            of_history = _append_bits(self.of_log >> (32 - _LOG_BITS), self.of_results, _RESULT_BITS)
            self._by_slot[slot] = _append_bits(of_history, of_state, _SHORT_STATE_BITS)
        if len(self._by_slot) > _DIGEST_COUNT:
            self._by_slot.popitem(last=False)

    def check(self, slot: int, majority: MajorityDigest, *, is_replay: bool) -> None:
        """Compare the majority's digest with this replica's digest for the same slot, and raise if they differ."""
        if self.shows_log_mismatch(majority):
            raise LogDiffersError(majority.slot)
        state_bits = _SHORT_STATE_BITS if self._covers_log(majority.slot) else _STATE_BITS
        ignored_bits = state_bits if is_replay else 0
        most = majority.digest >> ignored_bits
        # If the replica has no digest for that slot, as after starting from a later snapshot, the check passes.
        mine = self._by_slot.get(majority.slot, majority.digest) >> ignored_bits
        if mine != most:
            # A mismatch during replay may be caused by a new version of a machine, which all replicas may share.
            error = NoMajorityDigestError if is_replay else StateDiffersError
            classes = (machine for machine in self._machines.values() if isinstance(machine, ClassMachine))
            has_run_old_calls = any(machine.old_use_count for machine in classes)
            advice = f"; {OLD_STATE_ADVICE}" if has_run_old_calls else ""
            raise error(
                f"state differs: after slot {majority.slot} most replicas had the digest {most}, "
                f"this one {mine}, found at slot {slot}; "
                f"give this node the state machines that the other nodes have, in the same versions{advice}"
            )
        if self.raised_slot is not None and majority.slot >= self.raised_slot:
            self.raised_slot = None
        if majority.slot in self._by_slot and not is_replay:
            self.is_confirmed = True

    def shows_log_mismatch(self, majority: MajorityDigest) -> bool:
        """Return whether the majority's digest shows that this replica's log differs."""
        differing_bits = self._by_slot.get(majority.slot, majority.digest) ^ majority.digest
        return self._covers_log(majority.slot) and differing_bits >> (_RESULT_BITS + _SHORT_STATE_BITS) != 0

    def _covers_log(self, slot: int) -> bool:
        """Return whether the digest after this slot covers the log."""
        return self.of_log is not None and slot >= self._log_start_slot


def _append_bits(digest: int, checksum: int, bit_count: int) -> int:
    """Return the digest followed by the highest bits of a CRC-32."""
    return (digest << bit_count) | (checksum >> (32 - bit_count))
