"""Reads of one stream, and of the log with a prefix or a start time."""

import pytest
from msgspec.structs import replace

from redpaxos.machines.kv.consumers import shard_of
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Expired, JsonRead, Trimmed
from redpaxos.protocol.messages.log import ReadSelection, SelectedPage, Selection, TrimLog
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.entries import time_in
from redpaxos.protocol.slots.reading import entries_from
from redpaxos.protocol.slots.rewriting import compacted
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import Append, Command, DigestRequest, Part, Trim, Upgrade
from redpaxos.replica.execution.erasures import Erasures
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests import log_pages, selections
from redpaxos.replica.requests.log_pages import CONTINUE, LogPageHandler
from redpaxos.replica.requests.selections import PageReader
from tests.helpers.handlers import open_barrier
from tests.helpers.node_context import FIRST, SETTINGS, empty_store, end_cycle, keep, started
from tests.replica.requests import read_leader
from tests.replica.requests.stream_leader import NOON, StreamLeader, entries_of, to

PLAIN = Command("", b"0")


@pytest.fixture
def leader():
    """Return a log of four slots, a second apart. Stream a has the revisions 1, 3, 4, 5, 8 and 10."""
    leader = StreamLeader()
    both = Append("both", (b"1", b"5"), True, parts=(Part("ab", 1), Part("a", 1)))
    for actions in [(to("a", 1), PLAIN), (to("a", 2, 3, 4, id="x"), to("b", 1)), (both,), (PLAIN, to("a", 6))]:
        leader.write(*actions)
        leader.context.time.unix_milliseconds += 1000
    leader.write(DigestRequest())
    return leader


def read(node, *fields, limit_bytes=1 << 20, **named):
    return PageReader(Selection(*fields, **named), limit_bytes, node.store).read(Erasures())


def revisions(page):
    return [entry.revision for entry in page.entries]


def test_every_page_of_a_stream_has_the_entries_of_the_log(leader):
    own = [entry for entry in entries_of(leader) if entry.stream == "a"]
    for start in range(9):
        for limit in range(1, 8):
            for is_backwards, rest in ((False, own[max(0, start - 1) :]), (True, own[: start or 6][::-1])):
                page = read(leader, start, limit, "a", is_backwards)
                assert page.entries == tuple(rest[:limit])
                assert page.next_position == (rest[limit].version if rest[limit:] else 0)
                assert (page.first_version, page.last_version, page.is_trimmed) == (1, 6, False)


@pytest.mark.parametrize("is_backwards", [False, True])
@pytest.mark.parametrize("start", [0, 1])
def test_an_unknown_stream_is_empty(leader, start, is_backwards):
    assert read(leader, start, 0, "A", is_backwards) == SelectedPage(0, (), 1, 11, 0, 1, 0)


def test_a_trimmed_start_is_refused_and_0_is_the_oldest_kept_version(leader):
    leader.receive(TrimLog(7, 4, False), "c")
    for is_backwards in (False, True):
        assert read(leader, 2, 0, "a", is_backwards) == SelectedPage(0, (), 4, 11, 0, 3, 6, is_trimmed=True)
    assert revisions(read(leader, 0, 0, "a")) == revisions(read(leader, 3, 0, "a")) == [4, 5, 8, 10]
    assert revisions(read(leader, 0, 0, "a", True)) == [10, 8, 5, 4]
    leader.receive(TrimLog(7, 11, False), "c")
    for is_backwards in (False, True):
        assert read(leader, 0, 0, "a", is_backwards) == SelectedPage(0, (), 11, 11, 0, 7, 6)
    assert (read(leader, 7, 0, "a").is_trimmed, read(leader, 7, 0, "a", True).is_trimmed) == (False, True)


def test_a_prefix_selects_streams_and_its_page_says_how_far_it_has_scanned(leader):
    assert read(leader, 1, prefix="a").entries == tuple(entry for entry in entries_of(leader) if "a" in entry.stream)
    for fields, expected, next_revision in [
        ({"position": 4, "prefix": "a", "limit": 1}, [4], 5),
        ({"position": 4, "prefix": "a", "limit": 2}, [4, 5], 7),
        ({"position": 0, "prefix": "ab"}, [7], 11),
        ({"position": 0, "prefix": "ab", "limit": 1}, [7], 8),
        ({"position": 1, "prefix": "c"}, [], 11),
    ]:
        page = read(leader, **fields)
        assert (revisions(page), page.next_position) == (expected, next_revision)


def test_the_shards_of_an_unordered_consumer_follow_from_the_revisions(leader):
    page = read(leader, 1, unwanted_shards=(0, 2, 3, 10), shards_by_revision=True)
    assert ([entry.revision for entry in page.entries], page.next_position) == ([1, 4, 5, 6, 7, 8, 9], 11)


def test_unwanted_shards_are_skipped_except_beside_entries_without_a_stream(leader):
    for prefix, unwanted, expected in [("", "a", [1, 2, 6, 7, 9, 10]), ("a", "ab", [1, 3, 4, 5, 8, 10])]:
        for start in range(1, 11):
            page = read(leader, start, prefix=prefix, unwanted_shards=(shard_of(unwanted),))
            assert page.entries == tuple(entries_of(leader)[each - 1] for each in expected if each >= start)
            assert page.next_position == 11


def test_a_page_ends_at_its_size_or_its_cost_even_if_it_is_empty(monkeypatch):
    leader = StreamLeader()
    for _ in range(2):
        leader.write(to("a", *range(1000)))
    for _ in range(300):
        leader.write(PLAIN)
    monkeypatch.setattr(selections, "_PAGE_SECONDS", 0.002)
    page = read(leader, 1, prefix="b")
    assert not page.entries
    assert 1 < page.next_position < page.end_revision
    assert read(leader, 1, 5000, "a", limit_bytes=1).next_position == 1001


def test_a_frequent_prefix_and_a_name_that_only_contains_the_prefix_select_the_right_entries():
    leader = StreamLeader()
    for _ in range(100):
        leader.write(to("order/1", 1), to("order/2", 1), to("old order/1", 1))
    leader.write(to("no refund/1", 1))
    assert revisions(read(leader, 2, prefix="order/")) == [each for each in range(2, 301) if each % 3]
    assert read(leader, 2, prefix="refund/") == SelectedPage(0, (), 1, 302, 302)


def test_a_large_slot_that_fills_most_of_a_page_ends_it():
    leader = StreamLeader()
    leader.write(PLAIN, Command("", b"1" * 70_000))
    leader.write(PLAIN)
    assert [entry.revision for entry in entries_from(LOG, 2, 100_000, leader.store)] == [2]
    assert [entry.revision for entry in entries_from(LOG, 2, 200_000, leader.store)] == [2, 3]


def test_since_starts_at_the_first_entry_at_or_after_a_time(leader):
    for since, start in [(1, 1), (NOON, 1), (NOON + 1, 3), (NOON + 1000, 3), (NOON + 3000, 9), (NOON + 3001, 11)]:
        page = read(leader, 0, since=since)
        assert (revisions(page), page.next_position) == (list(range(start, 11)), 11)
    assert revisions(read(leader, 8, since=NOON + 1, prefix="a")) == [8, 10]
    leader.receive(TrimLog(7, 5, False), "c")
    assert revisions(read(leader, 0, 1, since=1)) == [5]


def test_a_compacted_slot_keeps_its_time(leader):
    slot = leader.store.learned_at_revision(LOG, 3)
    assert time_in(replace(slot, value=compacted(slot, leader.store)), 3) == NOON + 1000


def test_a_wrong_position_in_the_index_stops_the_node(leader, monkeypatch):
    monkeypatch.setattr(leader.store, "revision_of_version", lambda *_: 10)
    with pytest.raises(InvariantViolation):
        read(leader, 1, 1, "a")


@pytest.mark.parametrize("stream", ["a", ""])
def test_a_missing_slot_stops_the_node(leader, monkeypatch, stream):
    monkeypatch.setattr(leader.store, "learned_at_revision", lambda *_: None)
    with pytest.raises(InvariantViolation):
        read(leader, 1, 1, stream)


@pytest.mark.parametrize("is_backwards", [False, True])
@pytest.mark.parametrize("kept", [(3,), (1, 2, 6, 7), (2, 4, 5, 9)])
def test_the_versions_that_an_unfinished_restore_has_skipped_count_as_trimmed(kept, is_backwards):
    leader = StreamLeader()
    for version in kept:
        leader.write(Append("", (b"0",), parts=(Part("a", 1, version=version),)))
    step = -1 if is_backwards else 1
    for start in range(1, kept[-1] + 1):
        page = read(leader, start, 0, "a", is_backwards)
        versions = [entry.version for entry in page.entries]
        assert versions == list(range(start, start + step * len(versions), step))
        if page.is_trimmed:
            assert (versions, page.first_version > start, page.first_version in kept) == ([], True, True)
        else:
            end = page.first_version if is_backwards else page.last_version
            assert page.next_position == (0 if versions[-1] == end else versions[-1] + step)
    assert read(leader, 0, 0, "a", is_backwards).entries


def test_a_published_read_of_a_stream_has_versions_in_place_of_revisions():
    slots = [(Upgrade(RELEASE),), (to("a", 1, 2, 3),), (Trim(2, 1),)]
    leader = read_leader.Leader(*[encode_batch(FIRST, actions, 0, NOON) for actions in slots])

    def answer(version, limit):
        leader.cycle(read_leader.TIMER)
        leader.cycle(JsonRead(Selection(version, limit, "a"), "me"))
        return leader.confirm()[0]

    page = answer(0, 1)
    assert [(each["stream"], each["version"], each["time"]) for each in page.pop("entries")] == [("a", 2, NOON)]
    assert page == {"read": 0, "stream": "a", "first_version": 2, "next_version": 3, "last_version": 3}
    assert "next_version" not in answer(3, 1)
    reason = "version 1 is trimmed: the stream begins at version 2"
    assert answer(1, 0) == {"read": 1, "reason": reason, "stream": "a", "first_version": 2, "last_version": 3}
    assert answer(4, 0)["entries"] == []


class Learner:
    """A replica that serves clients, and whose store may lag behind it."""

    def __init__(self):
        self.store = empty_store()
        self.replica = Replica(LOG, self.store)
        self.roles = RoleGroup("a1", [self.replica, LogPageHandler(LOG, self.store, SETTINGS, open_barrier())])

    def cycle(self, message):
        """Handle a message, let the timer for deferred reads expire, and return the pages."""
        effects = end_cycle(self.store, self.roles, self.roles.handle("c", message))
        pages = [send.message for send in effects.send]
        return pages + self.cycle(Expired(CONTINUE)) if CONTINUE in started(effects) else pages

    def chosen(self, *actions):
        return Chosen(self.replica.next_slot, FIRST, encode_batch(FIRST, actions))


@pytest.mark.parametrize("selection", [Selection(2, stream="ab"), Selection(2, prefix="a")])
def test_a_waiting_read_is_answered_only_by_an_entry_of_its_selection(selection):
    learner = Learner()
    learner.cycle(learner.chosen(to("ab", 1)))
    assert revisions(*learner.cycle(ReadSelection(7, selection))) == []
    for _ in range(2):
        assert learner.cycle(ReadSelection(8, selection, waits=True)) == []
    assert learner.cycle(learner.chosen(to("b", 1), PLAIN)) == []
    (page,) = learner.cycle(learner.chosen(to("ab", 2)))
    assert (page.number, revisions(page)) == (8, [4])


def test_a_waiting_read_learns_how_far_the_log_has_no_match_and_of_a_trim():
    learner = Learner()
    learner.cycle(learner.chosen(Upgrade(RELEASE), to("b", 1, 2)))
    request = ReadSelection(7, Selection(1, prefix="a"), waits=True)
    assert learner.cycle(request) == [SelectedPage(7, (), 1, 3, 3)]
    learner.cycle(learner.chosen(Trim(2, 1)))
    assert learner.cycle(request) == [SelectedPage(7, (), 2, 3, is_trimmed=True)]


def test_a_read_reflects_the_slots_that_are_executed_but_not_stored_yet():
    learner = Learner()
    first = learner.roles.handle("p1", learner.chosen(to("a", 1)))
    assert not learner.roles.handle("c", ReadSelection(7, Selection(1, stream="a"))).send
    assert not learner.roles.handle("c", ReadSelection(8, Selection(2, stream="a"), waits=True)).send
    second = learner.roles.handle("p1", learner.chosen(to("a", 2)))
    keep(learner.store, first)
    assert [revisions(send.message) for send in learner.roles.handle("c", Expired(CONTINUE)).send] == [[1]]
    keep(learner.store, second)
    assert revisions(*learner.cycle(Expired(CONTINUE))) == [2]


@pytest.mark.parametrize(
    "horizon",
    [Horizon(LOG, first_revision=3), Horizon(LOG, end_slot=2, first_revision=2)],
    ids=["it lacks a trimmed entry", "it may lack a removed slot"],
)
def test_a_replica_that_has_not_reached_its_peers_horizon_reports_no_last_version(horizon):
    learner = Learner()
    learner.cycle(learner.chosen(to("b", 1)))
    learner.cycle(Trimmed(horizon))
    request = ReadSelection(7, Selection(1, stream="a"))
    assert learner.cycle(request) == []
    learner.cycle(learner.chosen(to("a", 1)))
    (page,) = learner.cycle(request)
    assert (page.last_version, page.end_revision) == (1, 3)


def test_the_oldest_waiting_read_is_evicted_and_a_decree_has_no_selections(monkeypatch):
    monkeypatch.setattr(log_pages, "_WAITING_COUNT", 2)
    learner = Learner()
    request = ReadSelection(0, Selection(1, stream="a"), waits=True)
    for number in range(3):
        learner.cycle(replace(request, number=number))
    assert [page.number for page in learner.cycle(learner.chosen(to("a", 1)))] == [1, 2]
    assert (
        not LogPageHandler("decree:a", learner.store, SETTINGS, open_barrier())
        .handle("c", replace(request, waits=False))
        .send
    )
