"""LOCK, RENEW and UNLOCK, beside Python's own lock."""

import pytest

from redpaxos.errors import OutcomeUnknownError
from redpaxos.gateway.data import locks
from redpaxos.kv import Append, CompareAndSet, Delete, Range
from tests.helpers.cluster import eventually

pytestmark = pytest.mark.server

NIL = b"$-1\r\n"


def await_holders(python, *holders):
    eventually(lambda: [claim.holder for claim in python.lock("job").claims()] == list(holders))


def seconds_left(python):
    return python.kv.ttl(python.kv.ls("lock/job/").items[0].key)


def test_lock_and_pythons_lock_exclude_each_other_and_share_their_tokens(gateway, other_gateway, python):
    one, other = gateway.raw(), other_gateway.raw()
    token = int(one("LOCK", "job", "me", 60_000)[1:])
    assert python.guard("job", token)
    assert not python.lock("job").acquire(blocking=False)
    assert [other("RENEW", "job", owner, 600_000) for owner in ("you", "me")] == [b":0\r\n", b":1\r\n"]
    assert seconds_left(python) > 500
    assert [other("UNLOCK", "job", owner) for owner in ("you", "me", "me")] == [b":0\r\n", b":1\r\n", b":0\r\n"]
    with python.lock("job", holder="me") as held:
        assert held.token > token
        assert (one("LOCK", "job", "me", 60_000), one("UNLOCK", "job", "me")) == (NIL, b":0\r\n")


def test_a_repeated_lock_returns_the_same_token_with_a_full_ttl(gateway, other_gateway, python):
    assert gateway.raw()("LOCK", "job", "me", 60_000) == other_gateway.raw()("LOCK", "job", "me", 600_000) != NIL
    await_holders(python, "me")
    assert seconds_left(python) > 500


def test_a_repeated_lock_never_shortens_the_ttl(gateway, python):
    """A paused gateway may execute it after the owner has renewed the lock."""
    client = gateway.raw()
    assert client("LOCK", "job", "me", 600_000) == client("LOCK", "job", "me", 1)
    assert seconds_left(python) > 500


@pytest.mark.parametrize("words", [("UNLOCK", "job", "me"), ("RENEW", "job", "me", 1)])
def test_a_command_that_is_executed_late_does_not_revoke_a_later_grant(gateway, python, monkeypatch, words):
    client, delayed = gateway.raw(), []
    client("LOCK", "job", "me", 600_000)

    async def delay(caller, transaction):
        delayed.append(transaction)
        raise OutcomeUnknownError("no answer", request_id="")

    with monkeypatch.context() as patch:
        patch.setattr(gateway.port.parts.store, "transact", delay)
        assert client(*words).startswith(b"-UNKNOWN")
    assert client("LOCK", "job", "me", 600_000) != NIL
    assert not python.kv.submit(*delayed).result().succeeded


def test_waiters_get_the_lock_in_order_and_cannot_renew_before(gateway, other_gateway, python):
    holder, first, second = gateway.raw(), other_gateway.raw(), gateway.raw()
    tokens = [holder("LOCK", "job", "holder", 60_000)]
    first.send("LOCK", "job", "first", 600_000, 60_000)
    await_holders(python, "holder", "first")
    second.send("LOCK", "job", "second", 600_000, 60_000)
    await_holders(python, "holder", "first", "second")
    assert holder("RENEW", "job", "first", 1000) == b":0\r\n"
    for owner, successor in (("holder", first), ("first", second)):
        holder("UNLOCK", "job", owner)
        tokens.append(successor.read())
        assert seconds_left(python) > 500
    assert sorted(set(tokens), key=lambda token: int(token[1:])) == tokens


def test_a_waiter_leaves_the_queue_when_it_times_out_or_its_connection_closes(gateway, python, monkeypatch):
    monkeypatch.setattr(locks, "_WAITING_SECONDS", 600)
    gateway.raw()("LOCK", "job", "holder", 600_000)
    waiter = gateway.raw()
    assert waiter("LOCK", "job", "waiter", 600_000, 50) == NIL
    assert len(python.lock("job").claims()) == 1
    waiter.send("LOCK", "job", "waiter", 600_000, 600_000)
    await_holders(python, "holder", "waiter")
    waiter.close()
    await_holders(python, "holder")


def test_a_waiter_that_retries_keeps_its_place_when_its_previous_connection_closes(gateway, other_gateway, python):
    holder, former, again = gateway.raw(), gateway.raw(), other_gateway.raw()
    holder("LOCK", "job", "holder", 600_000)
    former.send("LOCK", "job", "me", 600_000, 60_000)
    await_holders(python, "holder", "me")
    place = python.kv.ls("lock/job/").items[1]
    again.send("LOCK", "job", "me", 600_000, 60_000)
    eventually(lambda: python.kv.get(place.key).revision > place.revision)
    former.close()
    holder("UNLOCK", "job", "holder")
    assert again.read() == b":%d\r\n" % place.created
    eventually(lambda: not gateway.port.parts.locks.removals)
    await_holders(python, "me")


def test_a_waiter_that_gives_up_during_an_outage_leaves_the_queue_afterwards(gateway, python, monkeypatch):
    store, errors = gateway.port.parts.store, [OutcomeUnknownError("no answer", request_id="")]
    execute = store.execute

    async def lose_first_removal(caller, command):
        if isinstance(command, CompareAndSet) and errors:
            raise errors.pop()
        return await execute(caller, command)

    monkeypatch.setattr(locks, "_WAITING_SECONDS", 600)
    monkeypatch.setattr(store, "execute", lose_first_removal)
    gateway.raw()("LOCK", "job", "holder", 600_000)
    waiter = gateway.raw()
    waiter.send("LOCK", "job", "waiter", 600_000, 600_000)
    await_holders(python, "holder", "waiter")
    waiter.close()
    await_holders(python, "holder")
    assert not errors


def test_a_waiter_renews_its_place(gateway, python, monkeypatch):
    monkeypatch.setattr(locks, "_RENEWAL_SECONDS", 0.02)
    gateway.raw()("LOCK", "job", "holder", 600_000)
    waiter = gateway.raw()
    waiter.send("LOCK", "job", "waiter", 600_000, 60_000)
    await_holders(python, "holder", "waiter")
    eventually(lambda: python.kv.ls("lock/job/").items[1].version > 2)
    waiter.close()
    await_holders(python, "holder")


def test_the_lock_of_a_silent_owner_expires(gateway):
    assert gateway.raw()("LOCK", "job", "silent", 1) != NIL
    assert gateway.raw()("LOCK", "job", "next", 60_000, 20_000).startswith(b":")


@pytest.mark.parametrize(
    "words",
    [("", "me", 1), ("a/#", "me", 1), ("job", "", 1), ("job", "me", 0), ("job", "me", "x"), ("job", "me", 1, -1)],
)
def test_wrong_arguments_are_refused(gateway, python, words):
    assert gateway.raw()("LOCK", *words).startswith(b"-ERR")
    assert list(python.kv.items()) == []


def test_a_waiter_joins_renews_and_acquires_without_reading_a_long_queue(gateway, python, monkeypatch):
    """The queue is longer than a page of the store. Only the gateway's first waiter reads it."""
    client, store, sizes = gateway.raw(), gateway.port.parts.store, []
    read_page = store.page

    async def count_items(caller, question):
        found = await read_page(caller, question)
        sizes.append(len(found.items))
        return found

    def last_claim():
        return python.kv.submit(Range("lock/long/#", limit=1, descending=True)).result().items[0]

    for written in [python.kv.submit(Append("lock/long/#", bytes(10_000))) for _ in range(40)]:
        written.result()
    ahead = list(python.kv.items())
    first = gateway.raw()
    first.send("LOCK", "long", "first", 600_000, 60_000)
    eventually(lambda: last_claim().value == b"first")
    monkeypatch.setattr(store, "page", count_items)
    monkeypatch.setattr(locks, "_RENEWAL_SECONDS", 0.02)
    assert client("LOCK", "long", "me", 600_000) == NIL
    client.send("LOCK", "long", "me", 600_000, 60_000)
    eventually(lambda: last_claim().value == b"me" and last_claim().version > 2)
    first.close()
    python.kv.txn([], [Delete(claim.key) for claim in ahead])
    assert client.read() == b":%d\r\n" % last_claim().created
    assert max(sizes) == 2


def test_an_owner_that_waits_at_two_gateways_concurrently_gets_one_token(gateway, other_gateway, python):
    clients = [at.raw() for at in (gateway, other_gateway) * 2]
    with python.lock("job", holder="me"):
        for client in clients:
            client.send("LOCK", "job", "me", 600_000, 60_000)
        await_holders(python, "me", "me")
    (token,) = {client.read() for client in clients}
    assert [claim.token for claim in python.lock("job").claims()] == [int(token[1:])]
