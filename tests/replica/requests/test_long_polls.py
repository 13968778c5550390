"""A node holds a long poll for exactly as long as the poll has missed nothing."""

import pytest

from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Executed, Expired, RestoreBegan, Trimmed
from redpaxos.protocol.messages.log import PollsRenewed, ReadSelection, RenewPolls, Selection
from redpaxos.protocol.messages.wire import ReadLog
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.packs import pack
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import Batch, Command, Entry, Trim, Upgrade
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.log_pages import CONTINUE, LogPageHandler
from redpaxos.replica.requests.queries import SelectionConfirmed
from tests.helpers.handlers import open_barrier
from tests.helpers.node_context import FIRST, SETTINGS, empty_store, end_cycle, keep
from tests.replica.requests.stream_leader import to


class Node:
    """A replica whose log has one entry, in the stream "other"."""

    def __init__(self):
        self.store = empty_store()
        self.replica = Replica(LOG, self.store)
        self.roles = RoleGroup("a1", [self.replica, LogPageHandler(LOG, self.store, SETTINGS, open_barrier())])
        self.learn(Upgrade(RELEASE), to("other", 1))

    def receive(self, message, client="c"):
        return [send.message for send in end_cycle(self.store, self.roles, self.roles.handle(client, message)).send]

    def learn(self, *actions, time=1):
        return self.receive(Chosen(self.replica.next_slot, FIRST, encode_batch(FIRST, actions, 0, time)))

    def hold(self, number, selection, client="c"):
        assert self.receive(ReadSelection(number, selection, waits=True, is_renewed=True), client) == []

    def missing(self, *numbers, client="c"):
        return self.receive(RenewPolls(99, numbers), client)[0].missing


@pytest.fixture
def node():
    return Node()


def revisions(page):
    return [entry.revision for entry in page.entries]


def test_a_poll_of_a_prefix_survives_the_trim_of_other_entries(node):
    node.hold(7, Selection(1, limit=2, prefix="a"))
    assert node.learn(to("other", 2), Command("", b"3")) + node.learn(Trim(4, 1)) == []
    assert node.receive(RenewPolls(99, (7,))) == [PollsRenewed(99, (), 4)]
    (page,) = node.learn(to("a", 4), to("b", 5), to("ab", 6), to("b", 7), to("a", 8))
    assert (revisions(page), page.next_position, page.end_revision) == ([4, 6], 8, 9)
    assert node.missing(7) == (7,)


@pytest.mark.parametrize("selection", [Selection(3, prefix="a"), Selection(1, since=20)])
def test_a_poll_passes_the_entries_before_its_start(node, selection):
    node.hold(7, selection)
    assert node.learn(to("a", 2), time=19) == []
    (page,) = node.learn(to("a", 3), time=20)
    assert (revisions(page), page.next_position) == ([3], 4)


def test_a_poll_at_the_end_of_the_log_is_held_without_the_store(node, monkeypatch):
    with monkeypatch.context() as patch:
        patch.delattr("redpaxos.replica.requests.log_pages.PageReader")
        node.hold(7, Selection(2, prefix="a"))
        (page,) = node.learn(to("b", 2), to("a", 3))
    assert (revisions(page), page.first_revision, page.next_position) == ([3], 1, 4)


def test_a_renewal_drops_only_the_abandoned_polls_of_its_own_client(node):
    for client, number in (("c", 1), ("c", 2), ("d", 3)):
        node.hold(number, Selection(1, stream="a"), client)
    node.receive(ReadLog(4, 2, waits=True))
    assert node.missing(1, 3, 4) == (3,)
    assert (node.missing(1, 2), node.missing(3, client="d")) == ((2,), ())


@pytest.mark.parametrize(
    "event",
    [Trimmed(Horizon(LOG, first_revision=3)), Executed(2, FIRST, (Entry(3, 2, FIRST, "", b"3"),)), RestoreBegan()],
    ids=type,
)
def test_a_node_that_skips_entries_holds_no_poll_beyond_them(node, event):
    node.hold(1, Selection(1, stream="a"))
    node.hold(2, Selection(1, prefix="a"))
    node.receive(ReadLog(3, 2, waits=True))
    assert not any(page.entries for page in node.receive(event))
    assert node.missing(1, 2, 3) == (1, 2, 3)


def test_a_linearizable_page_reflects_a_trim_of_the_same_cycle(node):
    request = ReadSelection(7, Selection(1, stream="other"), is_linearizable=True)
    assert node.receive(request) == []
    unwritten = node.roles.handle("p1", Chosen(1, FIRST, encode_batch(FIRST, (Trim(2, 1),))))
    assert not node.roles.handle("a1", SelectionConfirmed("c", request)).send
    keep(node.store, unwritten)
    (page,) = node.receive(Expired(CONTINUE))
    assert (page.is_trimmed, page.is_linearizable) == (True, True)


def continuing(node, ahead_bytes, **selection):
    request = ReadSelection(7, Selection(2, **selection), waits=True, is_renewed=True, ahead_bytes=ahead_bytes)
    assert node.receive(request) == []


def test_a_poll_continues_under_the_next_number_until_its_bytes_are_used_up(node):
    continuing(node, 600, prefix="a")
    pages = [page for name in "abaaa" for page in node.learn(to(name, 1))]
    assert [(page.number, revisions(page), page.is_continued) for page in pages] == [
        (7, [2], True),
        (8, [4], True),
        (9, [5], False),
    ]
    assert node.missing(7, 8, 9, 10) == (7, 8, 9, 10)


def test_a_poll_does_not_continue_after_a_page_that_leaves_entries_out(node):
    continuing(node, 10_000, limit=1)
    (page,) = node.learn(to("a", 1), to("a", 2))
    assert (revisions(page), page.is_continued, node.missing(8)) == ([2], False, (8,))


def test_a_packed_page_counts_with_its_unpacked_size(node):
    request = ReadSelection(7, Selection(2, takes_slots=True), waits=True, is_renewed=True, ahead_bytes=30_000)
    node.receive(request)
    value = pack(Batch(FIRST, (Command("", b'"%b"' % (b"x" * 10_000)),) * 2, 0, 1))
    pages = [page for _ in range(3) for page in node.receive(Chosen(node.replica.next_slot, FIRST, value))]
    assert [(len(page.slots), page.is_continued) for page in pages] == [(1, True), (1, False)]


def test_a_client_that_has_lost_a_page_learns_that_and_ends_the_continued_poll(node):
    continuing(node, 10_000)
    assert len(node.learn(to("a", 1))) == 1
    assert node.missing(7) == (7,)
    assert node.learn(to("a", 2)) == []
