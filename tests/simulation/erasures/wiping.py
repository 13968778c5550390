"""Check that a rewritten row keeps all other values, and that a wiped node has no erased or trimmed value.

The search ignores the structure of the data, so it also finds duplicate commands and votes that were never chosen. It
decompresses every pack that it finds. A value is exempt only if an entry that remains has it too, or if it is proposed
again after the wipe has begun.
"""

import zlib
from collections import Counter

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.protocol.slots.forms import Form, form_by_header, purge_mark
from redpaxos.protocol.store.records import Learned, Purged, Repaired, Truncated, Voted
from redpaxos.protocol.values import ERASED
from redpaxos.simulation.world.disks import SimulatedStorage
from redpaxos.simulation.world.file_system import read_files
from redpaxos.simulation.world.real_stores import RealStoreDisk
from tests.helpers.packs import file_with_unpacked, with_unpacked
from tests.simulation.erasures.hiding import SURVIVAL
from tests.simulation.erasures.plans import VALUE

WIPING = "wiped values are gone"


class RowChecker:
    """Observes all disks on behalf of the general checkers, and checks each rewritten row."""

    def __init__(self, invariants, fired):
        self._invariants = invariants
        self._log = invariants.group(LOG)
        self._fired = fired
        self._truncated = Counter()

    def durable(self, disk, records):
        # A write that a power cut has interrupted is reported only here.
        self._invariants.durable(disk, records)
        self._note_truncations(disk, records)

    def written(self, disk, records):
        self._invariants.written(disk, records)
        self._note_truncations(disk, records)
        for record in records:
            if isinstance(record, Purged | Learned | Repaired) and record.group == LOG:
                self._check_row(disk, record)
            elif isinstance(record, Voted) and record.group == LOG and form_by_header(record.value) is Form.REDUCED:
                self._invariants.fail(SURVIVAL, f"{disk.node} votes for the reduced form of slot {record.slot}")

    def _note_truncations(self, disk, records):
        for record in records:
            if isinstance(record, Truncated) and record.group == LOG:
                self._truncated[disk.key] = max(self._truncated[disk.key], record.slot)

    def _check_row(self, disk, record):
        fail = self._invariants.fail
        if not self._log.has_value(record.slot, record.value):
            fail(SURVIVAL, f"{disk.node} rewrites slot {record.slot} as {decode_batch(record.value)}")
        if form_by_header(record.value) is Form.REDUCED and record.slot >= self._truncated[disk.key]:
            fail(SURVIVAL, f"{disk.node} may have to replay the reduced slot {record.slot}")
        if ERASED in with_unpacked(record.value):
            self._fired[f"wiped slot {type(record).__name__.lower()}"] += 1
            if purge_mark(decode_batch(record.value)) == zlib.crc32(self._log.slots[record.slot].value):
                fail(WIPING, f"{disk.node} keeps the checksum of slot {record.slot}, which confirms a guess")


class WipeChecker:
    """Checks one wipe. Create it when the wipe begins, with the progress of the most advanced replica."""

    def __init__(self, invariants, executed_end, first_revision):
        self._fail = invariants.fail
        self._log = invariants.group(LOG)
        erased = {revision for revision, slot in self._log.erased.items() if slot < executed_end}
        self._revisions = erased.union(range(1, first_revision))
        self._earlier_votes = self._votes()

    def _votes(self):
        return {(number, value) for number, slot in self._log.slots.items() for _, value in slot.voters}

    def check(self, nodes):
        """Search the nodes that the wipe has returned. Return the number of values that must be gone."""
        entries = self._log.entries
        values = {text for each in entries if each.revision in self._revisions for text in VALUE.findall(each.value)}
        values -= {
            text for each in entries if each.revision not in self._revisions for text in VALUE.findall(each.value)
        }
        values -= {
            value for _, batch in self._votes() - self._earlier_votes for value in VALUE.findall(with_unpacked(batch))
        }
        for disk in (disk for node in nodes for disk in node.disks.values()):
            for place, content in _contents(disk):
                if found := values.intersection(VALUE.findall(content)):
                    self._fail(WIPING, f"{place} of {disk.node}/{disk.store} has {min(found)}")
        return len(values)


def _contents(disk):
    """Yield the files of a disk, or else its rows, even if they are damaged or its node is down."""
    if isinstance(disk, RealStoreDisk):
        files = read_files(disk._path.parent)  # noqa: SLF001
        yield from ((name, file_with_unpacked(content)) for name, content in files.items())
        return
    store = SimulatedStorage(disk, disk._batches)  # noqa: SLF001
    for kind, groups in (("vote", store._votes), ("row", store._learned)):  # noqa: SLF001
        for slot, record in groups[LOG].by_slot.items() if LOG in groups else ():
            yield f"the {kind} in slot {slot}", with_unpacked(record.value)
