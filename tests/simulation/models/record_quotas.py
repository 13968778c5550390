"""Give random writes to the simulator's quota model, across snapshots, prefix deletions and an upgrade."""

from random import Random
from unittest.mock import patch

from redpaxos.machines.kv.hidden import RECORD_PREFIX
from redpaxos.protocol.messages import keys as kv
from redpaxos.protocol.releases import RECORD_QUOTA_RELEASE
from redpaxos.simulation.checkers.quota_model import CheckedStore
from tests.simulation.models.verdict import Verdict, differs

_ROUND_COUNT = 12


@patch("redpaxos.machines.kv.quota.MIN_RECORD_LIMIT_BYTES", 1000)
def record_quotas(seed):
    """Each round sets a quota and writes many keys and records. Then it may delete them, or load a snapshot."""
    rng = Random(f"record quotas {seed}")
    store = CheckedStore()
    store.turn_to(RECORD_QUOTA_RELEASE - 1)
    upgraded_at = rng.randrange(_ROUND_COUNT // 2)
    for number in range(_ROUND_COUNT):
        if number == upgraded_at:
            store.turn_to(RECORD_QUOTA_RELEASE)
        store.execute(kv.encode(kv.SetQuota(rng.choice((0, 1000, 8000)))))
        for _ in range(80):
            store.execute(kv.encode(_draw_write(rng)))
        if rng.random() < 0.5:
            store.execute(kv.encode(kv.Delete(rng.choice((RECORD_PREFIX, "key/")), prefix=True)))
        elif rng.random() < 0.5:
            store.restore(list(store.snapshot()))
    return differs("quota", store.problems[0]) if store.problems else Verdict()


def _draw_write(rng):
    put = kv.Put(f"{rng.choice((RECORD_PREFIX, 'key/'))}{rng.randrange(60)}", bytes(rng.randrange(200)))
    return rng.choice((put, kv.ExemptTransaction((), (kv.Expiring(put, 3600.0),), ())))
