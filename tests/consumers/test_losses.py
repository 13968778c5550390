"""A lost worker's shards are tracked until they are past every entry that can have killed it."""

from redpaxos.consumers.job import Options
from redpaxos.consumers.losses import Losses
from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.machines.kv.consumers import SHARD_COUNT, Record, Shard, shard_of
from redpaxos.paxos.values import Entry


def test_neither_a_passed_backlog_nor_an_unfinished_call_clears_a_loss():
    record = Record("", [Shard(5000, owner=2, lost_owner=1) for _ in range(SHARD_COUNT)])
    losses = Losses(Options(**dict.fromkeys(Options._fields, 0) | {"concurrency": 4}), token=2)

    def tracked_after(revisions, backlogs):
        losses.adopt(record)
        losses.count([Entry(revision, 0, Ballot(1, "n1"), "", b"0", stream="a") for revision in revisions])
        losses.clear_passed(record, revisions.stop, backlogs, has_caught_up=False)
        return [number for number, shard in enumerate(record.shards) if shard.lost_owner]

    assert len(tracked_after(range(1, 6999), {})) == SHARD_COUNT
    assert tracked_after(range(6999, 7000), {"slow": 5000}) == [shard_of("slow")]
    assert tracked_after(range(7000, 7001), {"slow": 7000}) == []
