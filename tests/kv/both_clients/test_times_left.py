"""A client reads and preserves the remaining TTL of a key."""

import math

import pytest

from redpaxos.errors import RejectedError
from redpaxos.kv import GetTtl, KeepTtl, Put
from tests.helpers.cluster import eventually


def test_the_ttl_of_a_key_keeps_running_through_writes_that_preserve_it(cluster):
    store = cluster.kv
    assert store.ttl("offer") is None
    store.put("offer", "1", ttl=600)
    eventually(lambda: store.ttl("offer") < 600)
    before = store.ttl("offer")
    written = store.put("offer", "2", keep_ttl=True)
    assert store.cas("offer", "3", revision=written.revision, keep_ttl=True).succeeded
    assert not store.cas("offer", "4", revision=written.revision, keep_ttl=True).succeeded
    reported = store.txn([], [KeepTtl(Put("offer", "5")), GetTtl("offer")]).results[1]
    assert reported.items[0].value == b"5"
    assert 0 < reported.ttl <= before
    store.put("offer", "6")
    assert store.ttl("offer") == math.inf


def test_invalid_ways_to_preserve_a_ttl_are_refused(cluster):
    with pytest.raises(RejectedError, match="either ttl or keep_ttl"):
        cluster.kv.put("offer", "1", ttl=5, keep_ttl=True)
    with pytest.raises(RejectedError, match="has a value"):
        cluster.kv.cas("offer", None, revision=0, keep_ttl=True)
    with pytest.raises(TypeError, match="write keep_ttl=True"):
        cluster.kv.put("offer", "1", keepttl=True)
    assert cluster.kv.get("offer") is None
