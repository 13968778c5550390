"""A leader raises a log that is behind the cluster version, before it proposes anything else."""

import pytest

from redpaxos.machines.kv.quota import DEFAULT_QUOTA_BYTES
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Restore, SetQuota, encode
from redpaxos.protocol.messages.local import Begin, PauseProposing, Propose, ResumeProposing, StartCampaign, StepDown
from redpaxos.protocol.messages.wire import Accept, Accepted, Prepare, Promise, Vote
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import OpenSession, Operations, Upgrade
from redpaxos.replica.assembly import assemble_proposer
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, RED, context, empty_store, end_cycle

OPEN = OpenSession("c", 1, 60_000)
FIRST_UPGRADE = Upgrade(RELEASE, DEFAULT_QUOTA_BYTES)


def operation(command):
    return Operations(1, 1, 0, KEY_VALUE, (encode(command),))


class Leader:
    """A leader with an empty store. Its election finds votes with these actions, and None is a slot without a vote."""

    def __init__(self, *slots):
        self.store = empty_store()
        self.roles = assemble_proposer(context(), LOG, self.store)
        self.replica = self.roles.role(Replica)
        # The proposals that no acceptor has voted for yet, by slot.
        self.in_flight = {}
        self.receive(Begin())
        self.elect(slots)

    def elect(self, slots=()):
        votes = tuple(
            Vote(slot, COMPETING_BALLOT, encode_batch(COMPETING_BALLOT, actions))
            for slot, actions in enumerate(slots)
            if actions is not None
        )
        (prepare,) = [sent for sent in self.receive(StartCampaign(COMPETING_BALLOT)) if isinstance(sent, Prepare)]
        for acceptor in ("a1", "a2"):
            self.receive(Promise(prepare.ballot, prepare.first_slot, END_SLOT, votes), acceptor)

    def receive(self, message, source="p1"):
        sent = [send.message for send in end_cycle(self.store, self.roles, self.roles.handle(source, message)).send]
        self.in_flight |= {accept.slot: accept for accept in sent if isinstance(accept, Accept)}
        return sent

    @property
    def proposed(self):
        return [decode_batch(accept.value).actions for accept in self.in_flight.values()]

    def choose(self):
        """Let a quorum vote for the proposals in flight, and return those that follow."""
        for slot in sorted(self.in_flight):
            accept = self.in_flight.pop(slot)
            for acceptor in ("a1", "a2"):
                self.receive(Accepted(accept.ballot, slot, slot), acceptor)
        return self.proposed

    @property
    def quota_bytes(self):
        return self.replica.executor.quota.limit_bytes


def test_a_new_cluster_gets_its_upgrade_and_quota_in_the_slot_of_its_first_value():
    leader = Leader()
    assert leader.proposed == []
    for command in (BLUE, RED):
        leader.receive(Propose((command,)))
    assert leader.proposed == [(FIRST_UPGRADE, BLUE)]
    assert (leader.choose(), leader.quota_bytes) == ([(RED,)], DEFAULT_QUOTA_BYTES)


@pytest.mark.parametrize(
    "slots",
    [[(FIRST_UPGRADE, BLUE)], [None, (FIRST_UPGRADE, BLUE)], [()], [(OPEN,), (BLUE,)]],
    ids=["its first slot", "a later slot", "a no-op", "a log of release 1"],
)
def test_a_log_gets_the_default_quota_whatever_a_failed_first_leader_has_left(slots):
    leader = Leader(*slots)
    while leader.choose():
        pass
    assert (leader.replica.executor.release, leader.quota_bytes) == (RELEASE, DEFAULT_QUOTA_BYTES)


@pytest.mark.parametrize(
    ("slots", "quota_bytes"),
    [
        ([(Upgrade(9, DEFAULT_QUOTA_BYTES), OPEN), (operation(SetQuota(5000)),)], 5000),
        ([(Upgrade(9, DEFAULT_QUOTA_BYTES), OPEN), (operation(SetQuota(0)),)], 0),
        ([(BLUE,), (Upgrade(4),)], 0),
    ],
    ids=["its own", "removed", "never had one"],
)
def test_a_leader_that_has_not_replayed_an_old_log_keeps_its_quota(slots, quota_bytes):
    leader = Leader(*slots)
    leader.receive(Propose((RED,)))
    assert leader.proposed == slots
    assert [leader.choose() for _ in range(3)] == [[(Upgrade(RELEASE),)], [(RED,)], []]
    assert (leader.replica.executor.release, leader.quota_bytes) == (RELEASE, quota_bytes)


def test_a_leader_that_only_lags_proposes_no_upgrade():
    leader = Leader((FIRST_UPGRADE, BLUE))
    leader.receive(Propose((RED,)))
    assert leader.choose() == [(RED,)]


def test_unfinished_votes_follow_the_old_rules_and_new_commands_follow_todays():
    # Before release 9, the log takes a client's command during a restore.
    leader = Leader((Upgrade(8), OPEN), (operation(Restore("x", 0)),), (BLUE,))
    leader.receive(Propose((RED,)))
    while leader.choose():
        pass
    assert [leader.store.revision_of(LOG, command.id) for command in (BLUE, RED)] == [1, None]


def test_an_upgrade_that_was_lost_with_its_term_is_proposed_again():
    leader = Leader((Upgrade(9),))
    assert leader.choose() == [(Upgrade(RELEASE),)]
    leader.in_flight.clear()
    leader.receive(StepDown())
    leader.elect()
    assert leader.proposed == [(Upgrade(RELEASE),)]


def test_the_upgrade_waits_while_the_leadership_is_being_transferred():
    leader = Leader((Upgrade(9),))
    leader.receive(PauseProposing("p2"))
    assert leader.choose() == []
    leader.receive(ResumeProposing())
    assert leader.proposed == [(Upgrade(RELEASE),)]
