"""`if cluster.kv.cas(…):` and similar calls have one winner, with threads and with asyncio."""

from redpaxos.kv import Condition, Put, Subject


def test_only_the_first_of_two_competing_calls_is_true(cluster):
    is_new = Condition("order", Subject.VERSION, "=", 0)
    for call in (
        lambda: cluster.kv.cas("seat", "taken", revision=0),
        lambda: cluster.kv.txn([is_new], [Put("order", b"paid")]),
        lambda: cluster.kv.delete("seat"),
        lambda: cluster.kv.delete_prefix("order"),
    ):
        assert call()
        assert not call()
