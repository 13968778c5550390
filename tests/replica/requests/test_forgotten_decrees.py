"""Decrees are listed by acceptors, and a forgotten one is never decided again."""

import pytest

from redpaxos.protocol.ballot import FORGOTTEN, ZERO
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.decrees import FORGOTTEN_REASON, NAME_COUNT, ListDecrees, ListedDecree
from redpaxos.protocol.messages.local import Forget
from redpaxos.protocol.messages.log import LogStart
from redpaxos.protocol.messages.wire import Accept, ChosenPage, Decided, Nack, Prepare, Query, ReadLog, Submit
from redpaxos.protocol.store.records import Promised, Voted
from redpaxos.protocol.values import value_digest
from redpaxos.replica.assembly import assemble_acceptor, assemble_proposer
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, RED, batch, context, empty_store, end_cycle

COLOUR = decree_group("colour")


def said(store, roles, source, message):
    return [send.message for send in end_cycle(store, roles, roles.handle(source, message)).send]


def test_an_acceptor_drops_its_vote_and_never_votes_again():
    store = empty_store()
    roles = assemble_acceptor(context("a1"), COLOUR, store)
    said(store, roles, "p1", Accept(FIRST, 0, batch(BLUE), 0))
    said(store, roles, "a1", Forget())
    for acceptor in (roles, assemble_acceptor(context("a1"), COLOUR, store)):
        for message in (Prepare(COMPETING_BALLOT, 0), Accept(COMPETING_BALLOT, 0, batch(RED), 0)):
            assert said(store, acceptor, "p2", message) == [Nack(COMPETING_BALLOT, FORGOTTEN)]
    assert store.acceptor_state(COLOUR).votes == ()


@pytest.mark.parametrize(
    "news", [Forget(), Nack(FIRST, FORGOTTEN), ChosenPage(0, (), 1, ((0, 1),))], ids=["client", "acceptor", "learner"]
)
def test_a_proposer_that_finds_out_notifies_every_client_and_learns_no_late_decision(news):
    store = empty_store()
    roles = assemble_proposer(context(), COLOUR, store)
    said(store, roles, "c", Submit((RED,), 1, 1))
    assert [outcome.reason for outcome in said(store, roles, "a1", news)] == [FORGOTTEN_REASON]
    for proposer in (roles, assemble_proposer(context(), COLOUR, store)):
        said(store, proposer, "p2", Decided(COMPETING_BALLOT, 0, batch(BLUE)))
        for request in (Submit((RED,), 2, 1), Query("q", 3, 1)):
            assert [outcome.reason for outcome in said(store, proposer, "c", request)] == [FORGOTTEN_REASON]
        assert said(store, proposer, "c", ReadLog(7, 1)) == [LogStart(7, 2, 2)]
    assert store.learned(COLOUR, 0, 100) == []


def test_an_acceptor_lists_its_votes_in_pages():
    store = empty_store()
    votes = [
        Voted(decree_group(f"job/{number:03}"), 0, FIRST, b"v", inherited=number == 1) for number in range(NAME_COUNT)
    ]
    store.write(
        [*votes, Promised(decree_group("job/x"), FORGOTTEN), Voted(decree_group("other"), 0, FIRST, b"")], sync=True
    )
    roles = assemble_acceptor(context("a1"), LOG, store)
    (first,) = said(store, roles, "c", ListDecrees(7, "job/", ""))
    (second,) = said(store, roles, "c", ListDecrees(7, "job/", first.decrees[-1].name))
    assert first.decrees[:3] == (
        ListedDecree("job/", ZERO, 0),
        ListedDecree("job/000", FIRST, value_digest(b"v")),
        ListedDecree("job/001", FIRST, 0),
    )
    assert [(one.name, one.ballot) for one in second.decrees] == [("job/099", FIRST), ("job/x", FORGOTTEN)]
