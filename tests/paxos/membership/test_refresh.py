"""Refresh: after a removal a member copies the votes of a quorum, and drops none before its replica has
their effects.
"""

from redpaxos.paxos.membership.admission import admission_of
from redpaxos.paxos.membership.facts import ADMITTED
from redpaxos.paxos.membership.state_transfer import NEXT_STATE
from redpaxos.protocol.ballot import FORGOTTEN, Ballot
from redpaxos.protocol.groups import LOG, members_group
from redpaxos.protocol.members import first_members
from redpaxos.protocol.messages.local import Begin, Expired, Refreshed
from redpaxos.protocol.messages.membership import AskState, GroupState, GroupVote, StatePage
from redpaxos.protocol.messages.replicas import AskSnapshot, SnapshotPage
from redpaxos.protocol.store.records import PeerStore, Promised, Truncated
from redpaxos.replica.assembly import assemble_acceptor
from tests.helpers.node_context import context, empty_store, keep

FOUR = first_members(("a1", "a2", "a3", "a4", "a5")).without("a5", 1)
START, BALLOT = AskState("", 0), Ballot(1, "p1")


class Member:
    def __init__(self, *records, members=FOUR):
        self.store = empty_store("a1")
        self.store.write((PeerStore(ADMITTED, "store-1"), *records), sync=True)
        self.admission = admission_of(context("a1", membership=members), self.store, "store-1", has_replica=True)
        self.refresh = self.admission.refresh
        self.begun = self.receive("a1", Begin())

    def receive(self, source, message):
        """Run one cycle, as the actor does."""
        effects = keep(self.store, self.refresh.handle(source, message))
        while self.refresh.backlog:
            effects += keep(self.store, self.refresh.work())
        if self.refresh.has_written:
            self.admission.reload(self.store)
        return effects

    def copy(self, source, groups=(), votes=()):
        assert self.receive("a1", Expired(NEXT_STATE)).send[-1].target == source
        return self.receive(source, StatePage(START, START, groups, votes))


def test_a_member_of_four_copies_from_two_others():
    member = Member()
    member.copy("a2", votes=(GroupVote("decree:d", 0, BALLOT, b"v"),))
    assert member.admission.keeps_out_of(members_group(2))
    (done,) = member.copy("a3").send_local
    assert str(done) == "has refreshed its votes with those of a1, a2, a3"
    assert not member.admission.keeps_out_of(members_group(2))
    assert [vote.inherited for vote in member.store.acceptor_state("decree:d").votes] == [True]


def test_the_refresh_begins_with_the_roles_of_the_log():
    member = Member()
    node = context("a1", membership=FOUR)
    admission = admission_of(node, member.store, "store-1", has_replica=True)
    assert admission.refresh in assemble_acceptor(node, LOG, member.store, admission).roles
    assert admission.refresh not in assemble_acceptor(node, "decree:d", member.store, admission).roles


def test_a_new_member_asks_a_whole_quorum_after_a_removal():
    assert admission_of(context("a1", membership=FOUR), empty_store(), "store-1").needed_count == 3


def test_the_only_member_has_nothing_to_copy_and_needs_no_second_refresh():
    alone = first_members(("a1", "a2")).without("a2", 1)
    member = Member(members=alone)
    assert member.begun.send_local == (Refreshed(("a1",)),)
    member.admission.reload(member.store)
    assert admission_of(context("a1", membership=alone), member.store, "store-1").refresh is None


def test_votes_that_others_have_truncated_go_only_when_this_node_has_a_snapshot_of_them():
    member = Member()
    assert member.copy("a2", (GroupState(LOG, BALLOT, 9, 7),)).send[-1].message == AskSnapshot(7)
    assert member.store.truncated(LOG) == 0
    member.receive("a1", SnapshotPage(8, 0, 0, b"", 0, b""))
    member.copy("a3")
    assert member.store.truncated(LOG) == 7


def test_a_forgotten_decree_regains_no_vote_and_a_conflicting_one_is_abstained_from():
    member = Member(Promised("decree:gone", FORGOTTEN), Truncated("decree:gone", 1))
    member.copy(
        "a2", (GroupState("decree:doubt", BALLOT, 0, abstains=True),), (GroupVote("decree:gone", 0, BALLOT, b"v"),)
    )
    assert member.store.acceptor_state("decree:gone").votes == ()
    assert member.admission.keeps_out_of("decree:doubt")
