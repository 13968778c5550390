"""Tell from the disks which copy of a store is behind, which members know that, and whether a quorum had none of them.

A copy is behind if another copy of its store has promised, voted or proposed something that it lacks. A witness is a
member whose disk has recorded a write of that store which the copy has not made. Safety is promised unless a copy that
is behind meets a quorum without a witness (docs/guarantees.md). What the nodes themselves conclude plays no part here.

A store keeps its own marks and those of other stores.
"""

from collections import Counter
from collections.abc import Collection, Hashable, Mapping

from msgspec import Struct

from redpaxos.actors.storage.base import Storage
from redpaxos.paxos.quorum import Quorum
from redpaxos.paxos.rollback_detection.write_counters import OWN
from redpaxos.paxos.storage.records import Mark
from redpaxos.simulation.world.disks import Disk

Recorded = Mapping[str, tuple[Mark, ...]]
"""The marks on a disk, by the name of their store."""


class DiskHistory(Struct):
    """What one disk has done and recorded so far."""

    node: str
    # The name under which others record its store. All copies have the same.
    name: str
    # How often it has promised, voted or proposed.
    act_count: int = 0
    # The disk's synced writes.
    writes: set[Hashable] = set()
    # The marks on the disk. The mapping is replaced, not changed, so that an answer keeps what was known then.
    recorded: Recorded = {}

    def is_outlived_by(self, recorded: Recorded) -> bool:
        """Return whether these marks name a write of this store that this disk has not made."""
        return not self.writes.issuperset(map(_last_write, recorded.get(self.name, ())))


class QuorumAnswer(Struct, frozen=True):
    """An acceptor's part in a quorum."""

    # The marks that the acceptor had recorded when it answered.
    recorded: Recorded
    # Those of the acceptor's disk and the proposer's disk that were behind then.
    behind: tuple[DiskHistory, ...]
    # Its node has given this answer at least once while neither disk was behind.
    is_sound: bool


class Lives:
    """Follow the lives of all disks, and the quorums in which they take part."""

    def __init__(self) -> None:
        # A copy that was behind has met a quorum without a witness.
        self.is_unwitnessed = False
        # The log's disk that last asked for answers at each ballot.
        self.proposer_disks: dict[Hashable, str] = {}
        self._disks: dict[str, DiskHistory] = {}
        # The acts of all copies of each store together.
        self._act_counts: Counter[str] = Counter()
        # The disk on which each incarnation of a store runs.
        self._keys: dict[tuple[str, int], str] = {}
        self._answers: dict[Hashable, dict[str, QuorumAnswer]] = {}

    def opened(self, disk: Disk, storage: Storage) -> None:
        """Note that an incarnation runs on this disk, and which marks have survived."""
        self._keys[disk.store_id, storage.identity.incarnation] = disk.key
        self._history(disk).recorded = {}
        self.marked(disk, storage.marks())

    def marked(self, disk: Disk, marks: Recorded) -> None:
        """Note marks that a disk has got, of other stores or its own."""
        history = self._history(disk)
        history.writes.update(map(_last_write, marks.get(OWN, ())))
        history.recorded = {**history.recorded, **marks}

    def copied(self, disk: Disk, copy: Disk) -> None:
        """Let the copy begin with the history of the original."""
        history = self._history(disk)
        self._disks[copy.key] = DiskHistory(
            history.node, history.name, history.act_count, set(history.writes), history.recorded
        )

    def _history(self, disk: Disk) -> DiskHistory:
        if disk.key not in self._disks:
            self._disks[disk.key] = DiskHistory(disk.node, f"{disk.node}/{disk.store}/{disk.store_id}")
        return self._disks[disk.key]

    def key_of(self, store_id: str, incarnation: int) -> str:
        """Return the key of the disk on which this incarnation runs."""
        return self._keys.get((store_id, incarnation), store_id)

    def act(self, key: str) -> None:
        """Note that a disk's node has promised, voted or proposed."""
        if history := self._disks.get(key):
            history.act_count += 1
            self._act_counts[history.name] += 1

    def is_behind(self, key: str) -> bool:
        """Return whether another copy has promised, voted or proposed something that this disk lacks."""
        history = self._disks.get(key)
        return history is not None and history.act_count < self._act_counts[history.name]

    def is_outlived(self, disk: Disk) -> bool:
        """Return whether the disk is behind, or any disk has recorded a write of another copy that it lacks."""
        history = self._history(disk)
        return self.is_behind(disk.key) or any(history.is_outlived_by(other.recorded) for other in self._disks.values())

    def answered(self, key: str, ballot: Hashable, question: Hashable, quorum: Quorum) -> None:
        """Note a promise, vote or confirmation at a ballot, and whether it completes a quorum without a witness.

        Answers to the same question may form a quorum.
        """
        if (history := self._disks.get(key)) is None:
            return
        # The answer involves two disks, the acceptor's and the proposer's. Either may be a copy that is behind.
        behind = tuple(self._disks[each] for each in (key, self.proposer_disks.get(ballot, "")) if self.is_behind(each))
        answers = self._answers.setdefault((ballot, question), {})
        was_sound = history.node in answers and answers[history.node].is_sound
        answers[history.node] = QuorumAnswer(history.recorded, behind, was_sound or not behind)
        # A copy goes unnoticed if the acceptors that know nothing of its later life form a quorum by themselves.
        for name, answer in answers.items():
            for copy in answer.behind:
                unaware = [other for other in answers if not copy.is_outlived_by(answers[other].recorded)]
                is_quorum = quorum.prepared(unaware) or quorum.accepted(unaware)
                # The answer that involves the copy must itself be part of that quorum.
                if name in unaware and is_quorum:
                    self.is_unwitnessed = True

    def counted(self, ballot: Hashable, question: Hashable, names: Collection[str]) -> Collection[str]:
        """Return the acceptors whose answers count: those that gave one while no disk involved was behind.

        Once a quorum had no witness, all count, because the nodes could not tell them apart.
        """
        if self.is_unwitnessed:
            return names
        answers = self._answers.get((ballot, question), {})
        return [name for name in names if name not in answers or answers[name].is_sound]


def _last_write(mark: Mark) -> Hashable:
    """Return what names the last write of a mark: its life, its number and its stamp."""
    # The trail ends with the two bytes of that write's stamp, which tell apart copies that have counted alike.
    return mark.incarnation, mark.write_count, mark.trail[-2:]
