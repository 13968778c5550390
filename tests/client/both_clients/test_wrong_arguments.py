"""A wrong name or type gets an error that says what to write, in the words of redpaxos."""

import pytest

import redpaxos
from redpaxos import RejectedError
from redpaxos.kv import Condition, Delete, Expiring, Put, Subject


@pytest.mark.parametrize(
    ("method", "advice"), [("set", r"put\(key, value\)"), ("setnx", "revision=0"), ("expire", "ttl=SECONDS")]
)
def test_a_method_of_redis_says_what_to_write(cluster, method, advice):
    with pytest.raises(AttributeError, match=advice):
        getattr(cluster.kv, method)


@pytest.mark.parametrize(
    ("argument", "advice"), [("ex", "ttl=SECONDS"), ("px", "ttl=0.5"), ("nx", "revision=0"), ("expire", "ttl=")]
)
def test_an_argument_of_redis_says_what_to_write(cluster, argument, advice):
    with pytest.raises(TypeError, match=advice):
        cluster.kv.put("a", "b", **{argument: 1})
    assert cluster.kv.get("a") is None


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        (lambda kv: kv.txn([], [Put(1, b"")]), r"then\[0\].key must be text of a length up to 1024, found 1"),
        (lambda kv: kv.txn([], [object()]), r"then\[0\] must be a Put, an Append"),
        (lambda kv: kv.txn([], Put("a", b"")), "then must be a list"),
        (lambda kv: kv.txn([], [Expiring(Delete("a"), 5)]), "write must be a Put, an Append or a CompareAndSet"),
        (lambda kv: kv.txn([], [Expiring(Put("a", "text"), "5")]), "ttl must be a number above 0"),
        (lambda kv: kv.txn([Condition("a", "value", "=", b"")], []), "subject must be one of Subject.VALUE"),
        (lambda kv: kv.txn([Condition("a", Subject.VALUE, "==", b"")], []), "relation must be one of '=', '!='"),
        (lambda kv: kv.put("a", "b", ephemeral="yes"), "ephemeral must be true or false, found 'yes'"),
        (lambda kv: kv.cas("a", "b", revision="1"), "revision must be a whole number, found '1'"),
        (lambda kv: kv.ls(limit=1.5), "limit must be a whole number, found 1.5"),
        (lambda kv: kv.get("a", node=1), "node must be text, found 1"),
    ],
)
def test_a_wrong_type_is_named_with_its_field(cluster, call, reason):
    with pytest.raises(RejectedError, match=reason):
        call(cluster.kv)


def test_what_raised_a_type_error_is_still_caught_as_one(cluster):
    with pytest.raises(TypeError, match="a name must be text"):
        cluster.decide(1, "value")


def test_a_key_may_be_of_a_subclass_of_text(cluster):
    class Safe(str):
        __slots__ = ()

    cluster.kv.put(Safe("a"), "b")
    assert cluster.kv.get("a").value == b"b"


def test_a_wrong_option_of_a_node_is_named():
    with pytest.raises(redpaxos.AddressError, match=r"settings\.heartbeat_seconds must be a number, found 'x'"):
        redpaxos.serve("n1", cluster="c", members=["n1"], settings={"heartbeat_seconds": "x"})
