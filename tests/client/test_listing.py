"""A listing by name ends, although new streams may keep appearing ahead of it."""

from unittest.mock import Mock

from redpaxos.client.listing import list_streams
from redpaxos.protocol.messages.log import StreamsPage


def test_a_listing_that_only_chases_new_streams_is_completed_by_a_scan():
    def answer(_, request, timeout):
        if request.first_name is None:
            assert request.next_revision == 0
            return StreamsPage(0, (("a", 1), ("z", 1)), 99, 99)
        name = request.first_name or "a"
        assert len(name) < 10
        return StreamsPage(0, ((name, 1),), 0, 2 + len(name), name + "a")

    assert [each.name for each in list_streams(Mock(run=answer), "", 1)] == ["a", "aa", "aaa", "aaaa", "z"]
