"""A request that reads a damaged row gets no response, and the row is reported."""

import pytest

from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.hooks import Working
from redpaxos.protocol.messages.backups import ReadBackup, Section
from redpaxos.protocol.messages.local import HEARTBEAT, Begin, DamageFound, Expired
from redpaxos.protocol.messages.log import ReadSlots
from redpaxos.protocol.messages.membership import AskState
from redpaxos.protocol.messages.wire import Accept, AskChosen, AskVotes, Heartbeat, Prepare, ReadLog
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.store.records import KnownChosen, Learned, Voted
from redpaxos.replica.assembly import assemble_acceptor, assemble_learner
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import BLUE, FIRST, RED, batch, context, empty_store, keep, started

VOTE = Damage("vote", LOG, 0)
LEARNED = Damage("learned", LOG, 0)


@pytest.fixture
def store():
    store = empty_store("a1")
    for slot, value in enumerate((batch(BLUE), batch(RED))):
        store.write([Voted(LOG, slot, FIRST, value), Learned(LOG, slot, FIRST, value, slot + 1, 1, ())], sync=True)
    store.write([KnownChosen(LOG, 2)], sync=True)
    return store


@pytest.mark.parametrize(
    ("assemble", "damage", "message"),
    [
        (assemble_acceptor, VOTE, Prepare(Ballot(2, "a2"), 0)),
        (assemble_acceptor, VOTE, AskVotes(0, 1)),
        (assemble_acceptor, VOTE, AskState("", 0)),
        (assemble_learner, LEARNED, AskChosen(0)),
        (assemble_learner, LEARNED, ReadLog(1, 1)),
        (assemble_learner, LEARNED, ReadSlots(1, 0)),
    ],
)
def test_a_request_for_a_damaged_row_gets_no_answer(store, assemble, damage, message):
    roles = assemble(context("a1"), LOG, store)
    assert store.flip_bit(damage)
    effects = roles.handle("a2", message)
    assert (effects.send, effects.persist, effects.send_local) == ((), (), (DamageFound(damage),))


def test_a_backup_that_waits_for_repairs_is_told_which_revision_is_damaged(store):
    roles = assemble_learner(context("a1"), LOG, store)
    assert store.flip_bit(LEARNED)
    effects = roles.handle("a2", ReadBackup(number=1, backup=1, section=Section.LOG, position=1))
    assert [sent.message.problem for sent in effects.send] == ["a damaged copy of revision 1 of the log"]
    assert effects.send_local == (DamageFound(LEARNED),)


def test_a_heartbeat_makes_the_last_vote_of_a_quiet_log_repairable(store):
    node = context("a1")
    roles = assemble_acceptor(node, LOG, store)
    keep(store, roles.handle("p1", Accept(FIRST, 2, batch(), 2)))
    keep(store, roles.handle("p1", Heartbeat(FIRST, 3)))
    assert not roles.handle("p1", Heartbeat(FIRST, 3)).persist
    last_vote = Damage("vote", LOG, 2)
    assert store.flip_bit(last_vote)
    assert roles.handle("a2", AskState("", 0)).send_local == (DamageFound(last_vote),)


def test_a_replica_that_cannot_replay_a_row_starts_without_state_and_reports_the_row(store):
    assert store.flip_bit(LEARNED)
    roles = assemble_learner(context("a1"), LOG, store)
    assert roles.role(Replica).is_without_state
    assert DamageFound(LEARNED) in roles.handle("a1", Begin()).send_local


class MeetsDamage(Working):
    handles = (Expired,)
    backlog = ()

    def handle(self, source, message):
        raise DamagedValueError(LEARNED)

    def work(self):
        raise DamagedValueError(LEARNED)


def test_an_abandoned_timer_is_started_again_unless_it_is_the_heartbeat():
    roles = RoleGroup("a1", [MeetsDamage()], readers=(MeetsDamage,))
    assert list(started(roles.handle("a1", Expired("purge")))) == ["purge"]
    assert not started(roles.handle("a1", Expired(HEARTBEAT)))


def test_local_messages_and_postponed_work_are_abandoned_too():
    roles = RoleGroup("a1", [MeetsDamage()], readers=(MeetsDamage,))
    assert DamageFound(LEARNED) in roles.with_local_messages(sending_local(Expired("purge"))).send_local
    assert roles.work().send_local == (DamageFound(LEARNED),)


def test_a_damaged_row_stops_a_role_that_is_not_a_reader():
    with pytest.raises(DamagedValueError):
        RoleGroup("a1", [MeetsDamage()]).handle("a1", Expired("sweep"))
