"""Every command has a release gate, which the store respects, and a size."""

from typing import get_args

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.kv.traits import Traits, traits_of, written_bytes
from redpaxos.protocol.messages import keys as kv
from redpaxos.protocol.releases import ALL_COMMANDS_RELEASE
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.rpc.kv_messages import encode_command

PUT = kv.Put("a", b"123")
# The releases are literal numbers, so that changing a gate fails the tests.
COMMANDS = [
    (PUT, 1),
    (kv.Append("a/", b"1"), 1),
    (kv.Delete("a"), 1),
    (kv.CompareAndSet("a", 0, b"1"), 1),
    (kv.Get("a"), 1),
    (kv.Range("a"), 1),
    (kv.Transaction((), (), ()), 1),
    (kv.Expiring(PUT, 1), 2),
    (kv.Restore("backup", 0), 2),
    (kv.Add("a", 1), 4),
    (kv.ClaimFree(kv.Free("a")), 4),
    (kv.SetQuota(1000), 5),
    (kv.KeepTtl(PUT), 5),
    (kv.GetTtl("a"), 5),
    (kv.ExemptTransaction((), (kv.KeepTtl(PUT),), ()), 6),
    (kv.BoundedRestore("backup", 0, ids_above=5), 9),
]
TRANSACTIONS = [
    (kv.Transaction((), *branches), release)
    for command, release in COMMANDS
    if isinstance(command, kv.Operation)
    for branches in (((command, PUT), ()), ((PUT,), (command,)))
]
each_command = pytest.mark.parametrize(("command", "first_release"), COMMANDS + TRANSACTIONS, ids=repr)


def test_every_command_of_the_union_has_an_example():
    assert {type(command) for command, _ in COMMANDS} == set(get_args(kv.KeyValueCommand))


@each_command
def test_the_store_refuses_a_command_before_its_release_and_executes_it_from_then_on(command, first_release):
    assert first_release <= RELEASE
    for release in range(1, RELEASE + 1):
        store = KeyValue()
        store.turn_to(release)
        before = list(store.snapshot())
        results = [store.execute(kv.encode(command)), *store.execute_some([kv.encode(command)] * 2)]
        if release < first_release:
            assert results == [store.execute(b"not a command")] * 3
            assert list(store.snapshot()) == before
        else:
            assert not any(isinstance(kv.decode_result(result), kv.Malformed) for result in results)


def test_the_store_checks_gates_until_the_release_of_the_newest_command():
    assert max(release for _, release in COMMANDS) == ALL_COMMANDS_RELEASE


def test_a_transaction_has_the_traits_of_both_branches():
    claim = kv.Expiring(kv.Append("a/", b"45", ephemeral=True), 1)
    traits = traits_of(kv.Transaction((), (kv.GetTtl("a"), PUT), (claim, PUT)))
    assert traits == Traits(5, written_bytes=8, returns_values=True, is_ephemeral=True)


def test_a_write_returns_its_previous_value_only_outside_a_transaction():
    put = kv.Put("a", b"", previous=True)
    writes = (put, kv.Delete("a", previous=True), kv.Expiring(put, 1), kv.KeepTtl(put))
    assert all(traits_of(write).returns_values for write in writes)
    assert not traits_of(kv.Transaction((), writes, ())).returns_values


def test_the_size_is_that_of_the_encoded_values():
    body, traits = encode_command(kv.Put("key", "é"))
    assert traits.written_bytes == written_bytes(body) == 2
    assert written_bytes(b"not a command") == 0
