"""A lookup gives an id's revision, or says that the id is absent or may have expired, and proposes nothing."""

import json
from typing import Any

import pytest

from redpaxos.machines.kv.hidden import IMPORT_PREFIX, RECORD_PREFIX
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.messages.keys import Put, encode
from redpaxos.protocol.messages.local import Chosen, Deposed, JsonRead
from redpaxos.protocol.messages.log import IdPosition, LookUpId, Selection
from redpaxos.protocol.published.address import is_read
from redpaxos.protocol.published.parsing import parse_request
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Command, Trim, Upgrade
from redpaxos.replica.requests.id_lookups import IdLookupHandler
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, RED, batch
from tests.machines.kv.stores import new_store
from tests.replica.requests.read_leader import NO_LEADER, TIMER, Leader


def lookup(command_id: str) -> JsonRead:
    return JsonRead(Selection(0), "me", lookup=command_id)


def result(leader: Leader, command_id: str) -> Any:
    """Return the reply to a published lookup, which must wait for a quorum."""
    assert leader.cycle(TIMER) == leader.cycle(lookup(command_id)) == []
    (answer,) = leader.confirm()
    assert answer.pop("lookup") == command_id
    assert not leader.effects.persist
    return answer


def test_an_id_is_committed_or_absent() -> None:
    leader = Leader(batch(BLUE, RED))
    assert result(leader, RED.id) == {"status": "committed", "revision": 2, "first_id_revision": 1}
    assert result(leader, "other") == {"status": "absent", "first_id_revision": 1}


def test_an_expired_id_cannot_be_told_from_an_absent_one() -> None:
    kept = Command("kept", b"1")
    leader = Leader(encode_batch(FIRST, [Upgrade(RELEASE)]), batch(BLUE, RED, kept), encode_batch(FIRST, [Trim(3, 2)]))
    expired = {"status": "absent_or_expired", "first_id_revision": 2}
    assert result(leader, BLUE.id) == result(leader, "other") == expired
    assert result(leader, RED.id) == {"status": "committed", "revision": 2, "trimmed": True, "first_id_revision": 2}
    assert "trimmed" not in result(leader, kept.id)


def test_a_lookup_includes_what_is_chosen_before_its_confirmation() -> None:
    leader = Leader()
    assert leader.cycle(lookup(BLUE.id)) == leader.cycle(Chosen(0, FIRST, batch(BLUE))) == []
    assert leader.confirm()[0]["revision"] == 1


def test_a_deposed_leader_does_not_call_an_id_absent() -> None:
    leader = Leader()
    assert leader.cycle(lookup("a")) == []
    assert leader.cycle(Deposed(COMPETING_BALLOT)) == [{"lookup": "a", "reason": NO_LEADER["reason"]}]


def test_a_client_gets_the_position_and_nothing_is_written() -> None:
    effects = IdLookupHandler(Leader(batch(BLUE, RED)).store).handle("client-1", LookUpId(7, RED.id))
    assert [(send.target, send.message) for send in effects.send] == [("client-1", IdPosition(7, 2, 1, 1))]
    assert not effects.persist


def test_a_lookup_is_queued_and_parsed_as_a_read() -> None:
    payload = b'{"lookup": "a", "reply": "me", "id": "mine", "value": null}'
    assert is_read(payload)
    assert parse_request(payload) == JsonRead(Selection(0), "me", "mine", "a")


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"value": 1}, "takes only"),
        ({"values": [1]}, "takes only"),
        ({"decree": "d"}, "takes only"),
        ({"read": 1}, "takes only"),
        ({"reply": None}, 'needs a "reply"'),
        ({"lookup": ""}, "1 to 128 characters"),
        ({"lookup": "a" * 129}, "1 to 128 characters"),
        ({"lookup": 7}, "must be a string"),
    ],
)
def test_an_invalid_lookup_is_refused(fields: dict[str, Any], reason: str) -> None:
    with pytest.raises(MalformedError, match=reason):
        parse_request(json.dumps({"lookup": "a", "reply": "me"} | fields).encode())


def test_a_record_or_a_first_batch_shows_that_an_id_is_a_producers():
    keys = new_store()
    for key in (f"{RECORD_PREFIX}a", f"{IMPORT_PREFIX}b"):
        keys.execute(encode(Put(key, b"1")))
    handler = IdLookupHandler(Leader(batch(Command("c#1", b"1"))).store, keys)
    positions = [handler.handle("client-1", LookUpId(7, name)).send[0].message for name in ("a", "b", "c", "x" * 2000)]
    assert [position.is_producer for position in positions] == [True, True, True, False]
