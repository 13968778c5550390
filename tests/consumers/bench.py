"""A schedule without a thread, a clock or a cluster."""

from redpaxos.consumers import shares
from redpaxos.consumers.job import checked_options
from redpaxos.consumers.reservations import Holds
from redpaxos.consumers.schedule import Schedule
from redpaxos.machines.kv.consumers import SHARD_COUNT, Record, Shard, shard_of
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.values import Entry

EPOCH = 1000.0


class Bench:
    """A schedule that owns all shards of a log with one entry for each name in `streams`."""

    def __init__(self, streams, suspects=(), **given):
        self.log = [Entry(at, at, Ballot(1, "n1"), "", b"0", stream=name) for at, name in enumerate(streams, 1)]
        self.schedule = Schedule(checked_options(follow=True, can_interrupt=False, **given), EPOCH)
        self.now = 0.0
        self._arguments = streams, given
        shards = [Shard(1, 7, suspects={}) for _ in range(SHARD_COUNT)]
        for revision, suspect in dict(suspects).items():
            shards[shard_of(streams[revision - 1])].suspects[revision] = suspect
        self.record = Record("", shards)
        self.schedule.adopt_record(shards, Holds())
        shares.adopt(self.schedule, self.record, 7, {}, self.now)
        self.schedule.fresh.add_page(self.log, len(self.log) + 1, is_at_end=True)

    def start(self):
        schedule = self.schedule
        schedule.wake(self.now)
        while schedule.needs_read(self.now):
            read = schedule.next_read()
            schedule.add_read(read, self.log[read.start - 1 :], len(self.log) + 1)
        entry = schedule.peek(self.now)
        return entry and schedule.start(entry, self.now)

    def drain(self, errors=()):
        """Make calls until none can start, and return their revisions."""
        revisions = []
        while call := self.start():
            revisions += [entry.revision for entry in call.entries]
            error = next(filter(None, (dict(errors).get(entry.revision) for entry in call.entries)), None)
            self.schedule.fail(call, error, self.now) if error else self.schedule.succeed(call, self.now)
            self.commit()
        return revisions

    def commit(self):
        self.schedule.note_commit(self.schedule.uncommitted_count)
        self.schedule.take_changes()

    def successor(self, marks):
        """Commit, and return a bench that takes all shards, and sees these marks of other workers."""
        shards = shares.own_shards(self.schedule, self.record, 10**6, self.now)
        keys = {name: each.straggler() for name, each in self.schedule.backlogs.items() if each.has_key}
        streams, given = self._arguments
        other = Bench(streams, **given)
        other.record = Record("", [shards[number] for number in range(SHARD_COUNT)])
        other.schedule.lose_claim(other.now)
        other.schedule.adopt_record(other.record.shards, Holds(marks))
        shares.adopt(other.schedule, other.record, 7, keys, other.now)
        other.schedule.fresh.add_page(other.log, len(other.log) + 1, is_at_end=True)
        other.schedule.sweep(other.now)
        return other

    def state(self, name):
        return self.schedule.backlogs[name].state

    def positions(self):
        """Return the position of each stream that a commit would store."""
        shards = shares.own_shards(self.schedule, self.record, 10**6, self.now)
        keys = {name: each for name, each in self.schedule.take_changes().items() if each}
        own = {name: each for shard in shards.values() for name, each in shard.stragglers.items()} | keys
        return {each.stream: own.get(each.stream, shards[shard_of(each.stream)]).position for each in self.log}
