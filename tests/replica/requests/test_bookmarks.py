"""With a bookmark, a successor proposes exactly what its leader has left, whatever the values are."""

import pytest
from msgspec.structs import replace

from redpaxos.paxos.election.transferee import Transferee
from redpaxos.protocol.command_checks import outline_of
from redpaxos.protocol.messages.leadership import Resigned, TakeOver
from redpaxos.protocol.messages.local import Following, JsonCommands
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Append, Command, Trim
from redpaxos.replica.requests import bookmarks
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, context
from tests.replica.requests.command_handlers import Proposer

TICK = Command("", b'"tick"')
REFUSED = Append("", (b"1",), if_last_revision=1)


class Handover:
    """A leader, and a follower that may miss proposals or execute slots later."""

    def __init__(self, **settings):
        self.leader = Proposer()
        self.leader.lead()
        self.successor = Proposer("p2", **settings)
        self.nodes = (self.leader, self.successor)
        self.bookmarks = self.successor.handler.anonymous.bookmarks
        self.bookmarks.is_supported = lambda: True

    def publish(self, *commands):
        for command in commands:
            for node in self.nodes:
                node.publish(command)

    def execute(self, *commands):
        for node in self.nodes:
            node.execute(*commands)

    def bookmark(self):
        for node in self.nodes:
            node.handler.anonymous.note_bookmark(b"bookmark")

    def report(self):
        return TakeOver(COMPETING_BALLOT, leftovers=self.leader.handler.anonymous.leftovers())

    def take_over(self, report=None):
        self.successor.receive(report or self.report(), "p2")
        self.successor.lead()
        return self.successor.proposed


@pytest.fixture
def handover():
    return Handover()


def test_decisions_of_missed_proposals_cost_the_successor_no_equal_one(handover):
    for _ in range(20):
        handover.leader.publish(TICK)
    handover.execute(*[TICK] * 20)
    handover.bookmark()
    handover.publish(TICK, TICK, TICK)
    handover.execute(TICK)
    report = handover.report()
    handover.publish(TICK)
    assert handover.take_over(report) == [TICK] * 3
    handover.successor.publish(TICK)
    assert handover.successor.proposed == [TICK] * 4


def test_trimmed_decisions_of_equal_values_are_not_proposed_again(handover):
    handover.publish(TICK, TICK)
    handover.bookmark()
    handover.publish(TICK, TICK, TICK)
    handover.leader.execute(*[TICK] * 4)
    handover.successor.execute(*[outline_of(TICK)] * 4, Trim(5, 1))
    assert handover.take_over() == [TICK]


def test_the_report_waits_for_the_slots_that_it_covers(handover):
    handover.bookmark()
    handover.publish(TICK, TICK, TICK)
    handover.leader.execute(TICK)
    handover.successor.receive(handover.report(), "p2")
    handover.successor.lead(recovered_count=2)
    handover.successor.execute(TICK)
    # The leader has resumed, and has committed another proposal.
    handover.successor.execute(TICK)
    assert handover.successor.proposed == [TICK]


def test_a_successor_without_copies_proposes_the_leftovers_after_an_empty_slot(handover):
    handover.leader.publish(TICK)
    handover.bookmark()
    handover.successor.receive(Resigned(COMPETING_BALLOT, leftovers=handover.report().leftovers), "p2")
    handover.successor.lead(recovered_count=1)
    handover.successor.execute()
    assert handover.successor.proposed == [TICK]


def test_the_leader_includes_what_it_could_not_commit_from_before_the_bookmark(handover):
    handover.leader.publish(first := Command("", b"1"), reply="first")
    handover.bookmark()
    handover.publish(TICK)
    assert handover.take_over() == [first, TICK]
    assert handover.report().leftovers.earlier == ((first, "first"),)


def test_a_proposal_on_the_fast_path_is_listed(handover):
    handover.bookmark()
    handover.leader.handler.record_proposed("p1", JsonCommands((TICK,), ("me",)))
    assert handover.report().leftovers.pending == (0,)


def test_a_leader_ignores_its_own_report(handover):
    handover.bookmark()
    handover.publish(TICK)
    handover.leader.receive(Resigned(FIRST, leftovers=handover.report().leftovers))
    handover.leader.execute(BLUE, ballot=FIRST)
    assert handover.leader.proposed == [TICK]


def test_a_report_is_limited_in_size(handover):
    handover.publish(Command("", b"1" * 512 * 1024))
    handover.bookmark()
    assert handover.report().leftovers is None


def test_a_report_that_is_older_than_the_log_doubles_nothing(handover):
    handover.bookmark()
    handover.publish(TICK, TICK)
    report = handover.report()
    handover.execute(TICK)
    assert handover.take_over(report) == [TICK]


def test_a_refused_append_is_not_proposed_again(handover):
    handover.bookmark()
    handover.publish(REFUSED, TICK)
    handover.execute(REFUSED)
    assert handover.take_over() == [TICK]


@pytest.mark.parametrize("later_count", [0, 1], ids=["shorter list", "other list"])
def test_a_successor_with_another_list_does_not_revive_a_refused_append(handover, later_count):
    handover.bookmark()
    handover.leader.publish(TICK)
    handover.publish(REFUSED)
    handover.execute(REFUSED)
    report = handover.report()
    handover.publish(*[TICK] * later_count)
    assert handover.take_over(report) == [TICK] * later_count


def test_a_value_above_the_former_leaders_limit_is_not_proposed(handover):
    handover.successor.receive(Heartbeat(COMPETING_BALLOT, 0, value_bytes=8), "p2")
    handover.bookmark()
    report = handover.report()
    handover.publish(Command("", b"123456789"), TICK)
    assert handover.take_over(report) == [TICK]


def test_the_refusal_of_an_append_with_an_id_is_remembered_through_a_handover(handover):
    handover.execute(named := replace(REFUSED, id="late"))
    handover.bookmark()
    handover.take_over()
    handover.successor.publish(named)
    assert handover.successor.proposed == []


def test_a_report_for_another_successor_is_dropped(handover):
    handover.leader.publish(TICK)
    handover.bookmark()
    handover.successor.receive(handover.report(), "p2")
    handover.successor.receive(Following("p3"))
    handover.successor.execute(BLUE)
    assert handover.successor.handler.waiting_count == 0


@pytest.mark.parametrize("limit", ["count", "bytes", "time"])
def test_a_list_is_given_up_at_its_limits(limit, monkeypatch):
    node = context(settings=Settings(waiting_bytes=300 if limit == "bytes" else 1000, value_bytes=10))
    monkeypatch.setattr(bookmarks, "_LIMIT_COUNT", 1 if limit == "count" else 2)
    listing = bookmarks.Bookmarks(node, bookmarks.WaitingCommands(0))
    listing.note_bookmark(b"bookmark", 0)
    listing.note_arrival(TICK, "", 1)
    assert listing.report(0).count == 1
    node.time.milliseconds += 60_000 * (limit == "time")
    listing.note_arrival(TICK, "", 2)
    assert listing.report(0) is None


def takes_over(handover):
    transferee = Transferee(context(), 0, None, handover.bookmarks.has_missed)
    return bool(transferee.handle(COMPETING_BALLOT.node, handover.report()).send_local)


def test_a_successor_that_has_restarted_since_the_bookmark_leaves_the_proposals_to_the_leader(handover):
    handover.leader.handler.anonymous.note_bookmark(b"bookmark")
    assert not takes_over(handover)
    handover.bookmarks.is_supported = lambda: False
    assert takes_over(handover)


def test_a_successor_that_has_given_up_its_list_still_takes_over(handover):
    handover.bookmark()
    handover.publish(TICK)
    handover.bookmarks.forget()
    assert takes_over(handover)
    assert handover.take_over() == [TICK]


@pytest.mark.parametrize("has_proposals", [True, False])
def test_a_leader_never_reports_the_bookmark_of_an_earlier_handover(handover, has_proposals):
    copies = handover.leader.handler.anonymous
    copies.bookmarks.is_supported = lambda: True
    handover.bookmark()
    handover.publish(*[TICK] * has_proposals)
    number = copies.begin_drain()
    assert copies.leftovers() is None
    # If all proposals have an id, a handover does not wait for a bookmark behind them.
    assert bool(copies.bookmarks.due) == copies.is_draining(number) == has_proposals


def test_a_refusal_stays_final_if_the_proposers_receive_the_bookmark_in_different_orders(handover):
    handover.leader.publish(REFUSED)
    handover.bookmark()
    handover.successor.publish(REFUSED)
    handover.execute(REFUSED)
    report = handover.report()
    handover.publish(later := replace(REFUSED, if_last_revision=0))
    assert handover.take_over(report) == [later]
