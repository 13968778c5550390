"""Membership changes: a node proposes only the next one, and follows those that it has learned."""

from redpaxos.paxos.membership.changes import learned_members, objection
from redpaxos.protocol.groups import members_group, members_number
from redpaxos.protocol.members import encode_members, first_members
from redpaxos.protocol.messages.local import MembersDecided
from redpaxos.protocol.messages.wire import Decided, OutcomeKind, Submit
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Command
from redpaxos.replica.assembly import assemble_proposer
from tests.helpers.node_context import BLUE, FIRST, MEMBERS, batch, context, empty_store

FOUNDERS = first_members(MEMBERS)
TWO = FOUNDERS.without("a3", 1)


def command(members):
    return Command("members", encode_members(members))


def store_with(*decided):
    store = empty_store()
    store.write(
        [Learned(members_group(number), 0, FIRST, batch(one), 1, 1, ()) for number, one in enumerate(decided, 1)],
        sync=True,
    )
    return store


def objection_to(wanted, *decided, counted=FOUNDERS):
    node = context("a1", membership=counted)
    return objection(members_group(wanted.number), command(wanted), node, store_with(*decided))


def test_a_node_proposes_only_the_members_that_come_next():
    """A release 2 client mistakes a removal for a used-up number, and builds on the previous membership."""
    skipping = FOUNDERS.joined("a4", "store", 2)
    assert (
        objection_to(TWO)
        == objection_to(skipping, BLUE)
        == objection_to(TWO.joined("a4", "store", 2), counted=TWO)
        == ""
    )
    for refused in (objection_to(skipping), objection_to(skipping, command(TWO)), objection_to(skipping, counted=TWO)):
        assert "does not follow the one that a1 has" in refused


def test_a_value_that_is_not_a_membership_may_use_up_a_number():
    assert objection(members_group(1), BLUE, context("a1", membership=FOUNDERS), store_with()) == ""


def test_a_proposal_for_a_number_that_is_decided_only_finds_the_decision():
    assert objection_to(FOUNDERS.joined("a4", "store", 1), counted=TWO) == ""


def test_a_refused_change_is_not_done_and_a_learned_one_is_reported():
    roles = assemble_proposer(context("a1"), members_group(1), empty_store())
    unrelated = first_members(("b1", "b2", "b3")).without("b3", 1)
    (answer,) = roles.handle("client-1", Submit((command(unrelated),), 1, 1)).send
    assert answer.message.kind is OutcomeKind.NOT_DONE
    assert MembersDecided() in roles.handle("p1", Decided(FIRST, 0, batch(command(TWO)))).send_local


def test_a_node_follows_the_decrees_that_it_has_learned_unless_they_remove_its_member_id():
    returned = TWO.joined("a2", "store", 3, lost="a2")
    store = store_with(command(TWO), BLUE, command(returned))
    assert [learned_members(node, FOUNDERS, store) for node in ("a1", "a2", "a3", "learner")] == [
        returned,
        FOUNDERS,
        FOUNDERS,
        returned,
    ]


def test_only_a_membership_group_has_a_membership_number():
    assert [*map(members_number, (members_group(12), "members:x", "12", "log"))] == [12, 0, 0, 0]
