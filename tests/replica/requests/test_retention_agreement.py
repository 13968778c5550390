"""Automatic retention deletes only what most of the running nodes that can lead would delete."""

import math
from types import SimpleNamespace

import pytest

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.effects import PROPOSERS
from redpaxos.protocol.messages.local import HEARTBEAT, Expired, Propose, StepDown, TrimHeldBack, Trimming
from redpaxos.protocol.messages.log import TrimLog
from redpaxos.protocol.messages.wire import AskReport, Echo, Report
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import PeerStore
from redpaxos.protocol.values import Command
from redpaxos.replica.requests.retention import Retention
from tests.helpers.node_context import MEMBERS
from tests.replica.requests.retention_node import DAY, command, leading, report

ONLY_ACCEPTS = report(Settings(), "acceptor", ("acceptor",))
ACCEPTOR_BESIDE_PROPOSER = report(Settings(), "acceptor")
# Each keeps the last two of the six entries, which have ten bytes each.
LIMITS = [{"retention_entries": 2}, {"retention_bytes": 20}, {"retention_days": 2.5}]


def proposer(priority=1, **settings):
    return report(Settings(**settings), priority=priority)


class Leader:
    """The leader p1, whose entries are six days to one day old. Unless they are replaced, the members only accept."""

    def __init__(self, **settings):
        self.node = leading(**settings)
        self.others = dict.fromkeys(MEMBERS, ONLY_ACCEPTS)
        self.asked, self.logged = [], []
        for name in "abcdef":
            self.node.receive(Propose((command(name),)))
            self.node.context.time.milliseconds += DAY
        handle = self.node.roles.handle
        self.node.roles = SimpleNamespace(
            handle=lambda source, message: self._noted(handle(source, message)),
            flush=self.node.roles.flush,
            work=self.node.roles.work,
            role=self.node.roles.role,
        )

    def _noted(self, effects):
        self.asked += [send.target for send in effects.send if send.message == AskReport()]
        self.logged += [str(each) for each in effects.send_local if isinstance(each, Trimming | TrimHeldBack)]
        return effects

    def run(self, checks=20, **others):
        """Let these nodes respond from now on, or be silent if they are None. Return the first revision."""
        self.others |= others
        for _ in range(10 * checks):
            self.node.context.time.milliseconds += 100
            asked_count = len(self.asked)
            self.node.receive(Expired(HEARTBEAT))
            for acceptor in ("a1", "a2"):
                self.node.receive(Echo(self.node.roles.role(LogProposer).phase.ballot), acceptor)
            targets = self.asked[asked_count:]
            for name, reply in self.others.items():
                if reply and (name in targets or (PROPOSERS in targets and b'"kind": "proposer"' in reply.json)):
                    self.node.receive(reply, name)
        return self.node.replica.horizon.first_revision


def agreeing(**others):
    """Return a leader that keeps two entries, and has voters with the same limit."""
    leader = Leader(retention_entries=2)
    leader.others |= {name: proposer(retention_entries=2) for name in MEMBERS[:2]} | others
    return leader


@pytest.mark.parametrize("limit", LIMITS, ids=str)
def test_a_limit_of_the_leader_alone_deletes_nothing_until_another_node_has_it(limit):
    leader = Leader(**limit)
    assert leader.run(40, a1=proposer(), a2=proposer()) == 1
    ((name, value),) = limit.items()
    (warning,) = leader.logged
    assert f"does not apply its {name} of {value}" in warning
    assert "on a1, 0" in warning
    assert leader.run(a1=proposer(**limit)) == 5
    assert leader.logged[1:] == [f"trims the entries before revision 5, because {name} is {value} on p1"]


@pytest.mark.parametrize("own", LIMITS, ids=str)
@pytest.mark.parametrize(
    "raised", [{"retention_entries": 4}, {"retention_bytes": 40}, {"retention_days": 4.5}], ids=str
)
def test_the_log_keeps_what_the_limit_of_most_nodes_keeps(own, raised):
    leader = Leader(**own)
    assert leader.run(a1=proposer(**raised), a2=proposer(**raised)) == 3
    assert f"because {next(iter(raised))} is " in leader.logged[0]


def test_the_byte_limit_of_other_nodes_follows_new_entries_and_new_settings():
    leader = Leader(retention_entries=1)
    assert leader.run(a1=proposer(retention_bytes=40), a2=proposer(retention_bytes=50)) == 3
    leader.node.propose(command("g"))
    assert leader.run() == 4
    assert leader.run(a1=proposer()) == 4
    leader.node.propose(command("h"), command("i"))
    assert leader.run() == 5


def test_the_leader_deletes_nothing_that_its_own_settings_keep():
    strict = proposer(retention_entries=1)
    assert Leader(retention_entries=4).run(a1=strict, a2=strict, a3=strict) == 3


def test_half_of_the_running_nodes_are_not_enough():
    assert Leader(retention_entries=2).run(40, a1=proposer(), a2=None) == 1


@pytest.mark.parametrize(("days", "first_id"), [(0, 1), (math.inf, 1), (30, 1), (4.5, 3), (1.5, 5), (0.5, 5)])
def test_an_id_is_kept_for_the_window_of_most_nodes(days, first_id):
    leader = Leader(duplicate_window_days=1.5)
    leader.node.receive(TrimLog(7, 5, False), "c")
    leader.run(a1=proposer(duplicate_window_days=days), a2=proposer(duplicate_window_days=days))
    assert leader.node.replica.horizon.first_id_revision == first_id
    assert (f"trims the ids before revision {first_id}" in leader.logged[1]) == (first_id > 1)


def test_an_id_outlives_its_window_while_most_nodes_keep_its_entry():
    leader = Leader(retention_entries=2, duplicate_window_days=0.5)
    leader.run(a1=proposer(duplicate_window_days=0.5), a2=proposer(duplicate_window_days=0.5))
    assert leader.node.replica.horizon.first_id_revision == 1


@pytest.mark.parametrize("third", [ONLY_ACCEPTS, None, proposer()], ids=["only accepts", "down", "differs"])
def test_nodes_that_agree_trim_after_one_round(third):
    assert agreeing(a3=third).run(2) == 5


def test_two_of_three_nodes_trim_after_one_round_while_the_third_is_down():
    assert agreeing(a2=None).run(2) == 5


def test_proposers_that_are_not_members_vote():
    assert Leader(retention_entries=2).run(p2=proposer()) == 1
    assert agreeing(p2=proposer(), p3=proposer(), p4=proposer()).run() == 1


def test_nodes_that_never_lead_do_not_vote():
    learner = report(Settings(), "learner", ("learner",))
    leader = Leader(retention_entries=2)
    leader.node.context.releases.offered["l1"] = RELEASE
    assert leader.run(4, a1=proposer(priority=0), a2=proposer(priority=0), l1=learner) == 5
    assert Leader(retention_entries=2).run(a1=proposer(priority=0, retention_entries=2), a2=proposer()) == 1


def test_a_proposer_that_the_leader_has_never_heard_of_gets_several_requests():
    leader = Leader(retention_entries=2)
    assert leader.run(2) == 1
    assert leader.run(p2=proposer()) == 1
    assert Leader(retention_entries=2).run(4) == 5


@pytest.mark.parametrize("known_as", ["member", "sender", "former leader"])
def test_a_new_leader_waits_for_a_silent_node_until_it_counts_as_down(known_as):
    leader = Leader(retention_entries=2)
    if known_as == "member":
        leader.others["a1"] = None
    elif known_as == "sender":
        leader.node.context.releases.offered["p2"] = RELEASE
    else:
        leader.node.store.write([PeerStore("p2/log", "store-2")], sync=True)
    assert leader.run(10) == 1
    assert leader.run(1) == 5


def test_a_node_that_misses_some_rounds_is_not_outvoted():
    leader = Leader(retention_entries=2)
    leader.run(p2=proposer())
    for _ in range(5):
        assert leader.run(8, p2=None) == leader.run(2, p2=proposer()) == 1


def test_a_node_whose_acceptor_responds_is_running_however_long_its_proposer_starts():
    leader = Leader(retention_entries=2)
    assert leader.run(40, a1=ACCEPTOR_BESIDE_PROPOSER) == 1
    assert leader.run(a1=None) == 5
    leader.node.propose(command("g"))
    assert leader.run(40, a1=ACCEPTOR_BESIDE_PROPOSER) == 5, "it was down, and has returned"


def test_the_vote_of_a_node_that_has_stopped_no_longer_counts():
    leader = agreeing(a2=proposer())
    assert leader.run() == 5
    leader.node.propose(command("g"))
    assert leader.run(40, a1=None) == 5


def test_a_vote_from_an_earlier_poll_does_not_count():
    leader = agreeing()
    assert leader.run() == 5
    leader.node.propose(command("g"))
    assert leader.run(a1=proposer(), a2=proposer()) == 5


@pytest.mark.parametrize("text", [b"\xff", b"[]", b"[" * 100_000, proposer(retention_entries=-1).json], ids=range(4))
def test_an_unreadable_report_counts_as_lost(text):
    assert Leader(retention_entries=2).run(10, a1=Report(text)) == 1


def test_a_leader_with_nothing_to_delete_asks_nothing():
    leader = agreeing()
    leader.run(4)
    leader.asked.clear()
    leader.run()
    unlimited = Leader()
    unlimited.run()
    assert leader.asked == unlimited.asked == []


def test_a_leader_that_is_outvoted_asks_rarely():
    leader = Leader(retention_entries=2)
    leader.run(a1=proposer(), a2=proposer())
    leader.asked.clear()
    leader.run(140)
    assert leader.asked == [PROPOSERS] * 30


def test_trims_are_logged_once_a_minute_and_at_the_end_of_the_term():
    leader = agreeing()
    for number in range(100):
        leader.node.propose(command(f"more-{number}"))
        leader.run(1)
    assert len(leader.logged) == 2
    leader.node.receive(StepDown())
    first = leader.node.replica.horizon.first_revision
    assert first > 95
    assert leader.logged[2:] == [f"trims the entries before revision {first}, because retention_entries is 2 on p1"]


def seconds_with_trims(leader, load, count=35):
    """Propose `load(second)` in each second. Return the seconds in which the horizon advances."""
    found = []
    for second in range(count):
        before = leader.node.replica.horizon
        for each in load(second):
            leader.node.propose(each)
        leader.run(1)
        if leader.node.replica.horizon != before:
            found.append(second)
    return found


def test_a_small_excess_is_trimmed_immediately_and_then_every_ten_seconds():
    leader = agreeing()
    assert seconds_with_trims(leader, lambda second: [command(f"more-{second}")]) == [1, 11, 21, 31]
    assert leader.asked.count(PROPOSERS) == 8, "the leader does not poll during a pause"


def test_the_last_excess_is_trimmed_although_nothing_follows_it():
    leader = agreeing()
    assert seconds_with_trims(leader, lambda second: [command("last")] * (second == 3)) == [1, 11]
    assert seconds_with_trims(leader, lambda second: [command("after a quiet time")] * (second == 0)) == [1]


@pytest.mark.parametrize(("count", "size"), [(1, 300_000), (30, 10_000)], ids=["large values", "many values"])
def test_a_heavy_load_is_trimmed_every_second(count, size):
    def load(second):
        return [Command(f"{second}-{number}", b"1" * size) for number in range(count)]

    assert seconds_with_trims(agreeing(), load, 8)[-5:] == [3, 4, 5, 6, 7]


@pytest.mark.parametrize(("page_bytes", "is_paused"), [(100_000, True), (100, False)])
def test_expired_ids_wait_for_the_pause_only_if_they_are_few(page_bytes, is_paused):
    leader = Leader(duplicate_window_days=8 / (24 * 60 * 60), page_bytes=page_bytes)
    leader.others |= dict.fromkeys(MEMBERS, report(leader.node.context.settings))
    for second in range(6):
        for number in range(3):
            leader.node.propose(command(f"{second}-{number}"))
        leader.run(1)
    leader.node.receive(TrimLog(7, leader.node.replica.next_revision, False), "c")
    seconds = seconds_with_trims(leader, lambda _: [])
    assert leader.node.replica.horizon.first_id_revision == leader.node.replica.next_revision
    assert (seconds == [1, 11]) == is_paused


def test_a_trim_in_flight_is_not_proposed_again():
    node = agreeing().node
    retention = node.roles.role(Retention)
    said = []
    for _ in range(200):
        node.context.time.milliseconds += 100
        said += retention.handle("p1", Expired(HEARTBEAT)).send_local
        for name in MEMBERS:
            retention.handle(name, proposer(retention_entries=2))
    assert [type(message) for message in said] == [Propose, Trimming]


def test_a_requested_trim_needs_no_agreement_and_is_logged():
    leader = Leader()
    for before in (2, 2, 3, 4):
        leader.node.receive(TrimLog(7, before, False), "c")
    assert leader.run(61, a1=proposer(), a2=proposer()) == 4
    assert leader.logged == [
        f"trims the entries before revision {end}, because a client asked for it" for end in (2, 4)
    ]
