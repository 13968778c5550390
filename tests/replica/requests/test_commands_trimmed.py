"""A replica that catches up gets digests in place of trimmed values, and must still recognize a retry."""

import json

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Elected, JsonCommands, Trimmed
from redpaxos.protocol.published.announcements import repetition
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import Append, Command, Trim
from redpaxos.replica.execution.replica import Replica
from tests.helpers.handlers import lone_command_handler
from tests.helpers.node_context import BLUE, FIRST, context, empty_store
from tests.replica.requests.command_handlers import BLUE_ENTRY, rejections, submit


@pytest.fixture(params=["stored", "not stored yet"])
def handler(request):
    """The handler of a node that has copied a peer's horizon, and the slot of BLUE without its value."""
    store = empty_store()
    replica = Replica(LOG, store)
    purged = encode_batch(FIRST, (Command(BLUE.id, trimmed_value(BLUE.value)),))
    effects = replica.handle("p1", Trimmed(Horizon(LOG, first_revision=2)))
    effects += replica.handle("p1", Chosen(0, FIRST, purged))
    if request.param == "stored":
        store.write(effects.persist, sync=False)
    return lone_command_handler(LOG, context(), store, replica.appender)


def test_a_published_retry_is_a_repeat_with_its_own_value(handler):
    assert handler.handle("p1", JsonCommands((BLUE,), ("",))).announce == (repetition(LOG, BLUE_ENTRY),)


def test_a_clients_retry_gets_its_own_value(handler):
    (sent,) = handler.handle("client", submit(BLUE)).send
    assert sent.message.entries == (BLUE_ENTRY,)


def test_another_value_is_refused_and_the_digest_is_not_announced_as_a_value(handler):
    (refusal,) = rejections(handler.handle("p1", JsonCommands((Command(BLUE.id, b"2"),), ("",))))
    assert refusal["reason"] == "the id was already chosen at revision 1, whose value is trimmed"


@pytest.mark.parametrize("trimmed_count", [1, 2, 3, 4])
def test_the_rest_of_a_partly_trimmed_batch_does_not_answer_a_proposal_without_an_id(trimmed_count):
    store = empty_store()
    replica = Replica(LOG, store)
    handler = lone_command_handler(LOG, context(), store, replica.appender)
    handler.handle("p1", Elected(FIRST, 0))
    proposal = Command("", b"7")
    handler.handle("p1", JsonCommands((proposal,), ("me",)))
    actions = (BLUE, Append("another", (b"7", b"7", b"7"), is_batch=True), proposal, Trim(trimmed_count + 1, 1))
    *_, executed = replica.handle("p1", Chosen(0, FIRST, encode_batch(FIRST, actions))).send_local
    (reply,) = handler.handle("p1", executed).announce
    assert json.loads(reply.payload)["revision"] == 5
