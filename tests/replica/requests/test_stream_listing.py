"""The pages of a listing report every stream, whatever is appended or removed between them."""

from redpaxos.protocol.effects import Effects
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.log import ListStreams, StreamsPage
from redpaxos.protocol.store.records import Horizon, Removed
from tests.helpers.node_context import end_cycle
from tests.replica.requests.stream_leader import StreamLeader, to


def leader_with(names):
    node = StreamLeader(page_bytes=1)
    for name in names:
        node.write(to(name, 0))
    return node


def listed(node, prefix=""):
    page = StreamsPage(7, (), 0, 0)
    while not 0 < page.stop_revision <= page.next_revision:
        [page] = node.receive(ListStreams(7, prefix, page.next_revision, page.stop_revision), "c")
        yield from page.streams


def test_a_stream_is_reported_at_its_last_run():
    assert list(listed(leader_with(""))) == []
    assert list(listed(leader_with("abac"))) == [("b", 1), ("a", 2), ("c", 1)]
    assert list(listed(leader_with("abac"), "a")) == [("a", 2)]


def test_appends_neither_hide_a_stream_nor_prolong_the_listing():
    node = leader_with("ab")
    streams = listed(node)
    assert next(streams) == ("a", 1)
    node.write(to("a", 0), to("b", 0), to("c", 0))
    assert list(streams) == [("b", 2)]


def test_a_stream_is_found_although_its_run_is_removed_ahead_of_the_scan():
    node = leader_with("abc")
    streams = listed(node)
    assert next(streams) == ("a", 1)
    node.write(to("b", 0))
    removal = Removed(LOG, node.store.learned_at_revision(LOG, 2).slot, 2, 3, ())
    end_cycle(node.store, node.roles, Effects(persist=(Horizon(LOG, first_revision=3), removal)))
    assert dict(streams).items() >= {("b", 2), ("c", 1)}


def test_a_page_skips_a_bounded_number_of_slots_without_the_prefix():
    node = leader_with(["a"] * 10 + ["rare/1", "not rare/2"] + ["a"] * 3)
    [page] = node.receive(ListStreams(7, "rare/"), "c")
    assert (page.streams, page.next_revision) == ((), 9)
    assert list(listed(node, "rare/")) == [("rare/1", 1)]
