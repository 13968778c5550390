"""Reads and listings skip what the store's index of names, or a worker's shards, rule out."""

from unittest.mock import patch

import pytest

from redpaxos.machines.kv.consumers import SHARD_COUNT, shard_of
from redpaxos.protocol.messages.log import ListStreams, Selection, StreamsPage
from redpaxos.protocol.slots import whole_slot
from redpaxos.protocol.store.reader import PrefixMatches
from redpaxos.protocol.values import Command
from redpaxos.replica.execution.erasures import Erasures
from redpaxos.replica.requests import stream_listing
from redpaxos.replica.requests.selections import PageReader
from tests.replica.requests.stream_leader import StreamLeader, entries_of, to


def read(leader, *fields, **named):
    return PageReader(Selection(*fields, **named), 1 << 20, leader.store).read(Erasures())


@pytest.mark.parametrize("indexed_end", [3, 7, 11])
def test_a_read_combines_the_matches_of_the_index_with_a_scan_of_the_rest(indexed_end):
    leader = StreamLeader()
    for _ in range(2):
        leader.write(to("a1", 1, 2), to("b", 1), to("a2", 1))
        leader.write(to("b", 1))

    def find_prefix(prefix, revisions, wanted_count):
        if revisions.start >= indexed_end:
            return PrefixMatches(None, revisions.stop)
        return PrefixMatches([each for each in (2, 4, 7, 9) if revisions.start <= each <= indexed_end], indexed_end)

    leader.store.find_prefix = find_prefix
    for start in range(1, 11):
        selected = [entry for entry in entries_of(leader, start) if entry.stream != "b"]
        for limit in range(1, 8):
            page = read(leader, start, limit, prefix="a")
            assert list(page.entries) == selected[:limit]
            assert [entry for entry in selected if entry.revision >= page.next_position] == selected[limit:]


@pytest.mark.parametrize(("page_bytes", "name_count"), [(2, 100), (100, 2)])
def test_a_listing_goes_by_name_and_a_node_without_an_index_starts_it_again(monkeypatch, page_bytes, name_count):
    monkeypatch.setattr(stream_listing, "_NAME_COUNT", name_count)
    leader = StreamLeader(page_bytes=page_bytes)
    leader.write(*[to(name, 1) for name in "cbab"])
    second = ListStreams(7, "", 0, 5, "c")
    scanned = [StreamsPage(7, (("c", 1), ("b", 2), ("a", 1)), 5, 5)]
    assert leader.receive(second, "c") == scanned
    leader.store.stream_names = lambda _, first, count: [name for name in "abc" if name >= first][:count]
    assert leader.receive(ListStreams(7, "", first_name=""), "c") == [StreamsPage(7, (("a", 1), ("b", 2)), 0, 5, "c")]
    assert leader.receive(second, "c") == [StreamsPage(7, (("c", 1),), 5, 5)]
    assert leader.receive(ListStreams(7, ""), "c") == scanned


@pytest.mark.parametrize("prefix", ["", "s/"])
@pytest.mark.parametrize("worker_count", [2, 8])
def test_each_slot_is_decoded_for_one_worker_only(prefix, worker_count):
    leader = StreamLeader()
    for number in range(40):
        leader.write(to(f"s/{number}", 1))
    leader.write(Command("", b"0"))
    selected = [entry for entry in entries_of(leader) if entry.stream.startswith(prefix)]
    with patch.object(whole_slot, "decode_lazily", wraps=whole_slot.decode_lazily) as decode:
        for worker in range(worker_count):
            unwanted = tuple(shard for shard in range(SHARD_COUNT) if shard % worker_count != worker)
            page = read(leader, 1, prefix=prefix, unwanted_shards=unwanted)
            own = [entry for entry in selected if shard_of(entry.stream) not in unwanted]
            assert [entry for entry in page.entries if entry.stream or entry in own] == own
            assert page.next_position == 42
    assert decode.call_count == 40


def test_entries_without_a_stream_reach_only_the_worker_that_has_their_shard():
    leader = StreamLeader()
    leader.write(*(to(f"s/{number}", 1) for number in range(8)), Command("", b"0"))
    own = [entry for entry in entries_of(leader) if shard_of(entry.stream) != shard_of("")]
    assert list(read(leader, 1, unwanted_shards=(shard_of(""),)).entries) == own
    other = (shard_of("") + 1) % SHARD_COUNT
    assert read(leader, 1, unwanted_shards=(other,)).entries[-1].stream == ""
