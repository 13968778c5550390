"""A published read gets a bounded page with a quorum-confirmed end, or a refusal."""

import json

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Deposed, Expired, JsonRead
from redpaxos.protocol.messages.log import Selection
from redpaxos.protocol.published.announcements import chosen_text
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Command, Entry, Trim, Upgrade
from redpaxos.replica.requests.json_reads import NEXT_READ
from redpaxos.replica.requests.queries import EndConfirmed
from tests.helpers.node_context import (
    BLUE,
    COMPETING_BALLOT,
    FIRST,
    GREEN,
    RED,
    batch,
    started,
)
from tests.replica.requests.read_leader import NO_LEADER, TIMER, Leader

OVERLOADED = {"read": 1, "reason": "unknown: overloaded, try later"}
CLUSTER_ID = "0123456789abcdef"
READ = JsonRead(Selection(1), "me")


def test_a_page_has_entries_as_they_are_announced() -> None:
    page = Leader(batch(BLUE, RED)).read(2, "r")
    assert page.pop("entries") == [json.loads(chosen_text(LOG, Entry(2, 0, FIRST, RED.id, RED.value)))]
    assert page == {"read": 2, "first_revision": 1, "next_revision": 3, "end_revision": 3, "id": "r"}


@pytest.mark.parametrize(
    ("start", "values", "next_revision"),
    [(0, ["blue", "red", "green"], 4), (3, ["green"], 4), (4, [], 4), (2**64, [], 2**64)],
)
def test_a_page_skips_repeated_ids(start: int, values: list[str], next_revision: int) -> None:
    page = Leader(batch(BLUE), batch(BLUE), batch(RED, BLUE, GREEN)).read(start)
    assert [entry["value"] for entry in page["entries"]] == values
    assert (page["next_revision"], page["end_revision"]) == (next_revision, 4)


@pytest.mark.parametrize(
    ("value_bytes", "slot_size", "limit", "page_sizes"),
    [
        (1, 700, 0, [1000, 1000, 100]),
        (300_000, 1, 0, [1] * 3),
        (1, 3000, 8000, [8000, 1000]),
        (1, 10_500, 10_000, [10_000, 10_000, 10_000, 1500]),
        (600_000, 1, 10, [2, 1]),
    ],
)
def test_pages_are_bounded_in_entries_and_bytes(value_bytes, slot_size, limit, page_sizes) -> None:
    command = Command("", b'"%s"' % (b"x" * value_bytes))
    leader = Leader(*[batch(*[command] * slot_size)] * 3)
    start = 1
    for size in page_sizes:
        page = leader.read(start, limit=limit)
        assert [entry["revision"] for entry in page["entries"]] == list(range(start, start + size))
        assert started(leader.effects)[NEXT_READ].after_seconds > 0.001
        start = page["next_revision"]
    assert start == page["end_revision"]


@pytest.mark.parametrize("first_revision", [2, 3])
def test_a_read_of_a_trimmed_revision_reports_the_start_of_the_log(first_revision: int) -> None:
    leader = Leader(
        encode_batch(FIRST, [Upgrade(RELEASE)]), batch(BLUE, RED), encode_batch(FIRST, [Trim(first_revision, 1)])
    )
    reason = f"revision 1 is trimmed: the log begins at revision {first_revision}"
    assert leader.read(1, "r") == {"read": 1, "reason": reason, "first_revision": first_revision, "id": "r"}
    page = leader.read(first_revision)
    assert (page["first_revision"], page["next_revision"], page["end_revision"]) == (first_revision, 3, 3)


@pytest.mark.parametrize(("first_revision", "revisions"), [(2, [2]), (3, [])])
def test_revision_0_is_the_oldest_entry_when_the_page_is_made(first_revision: int, revisions: list[int]) -> None:
    leader = Leader(encode_batch(FIRST, [Upgrade(RELEASE)]), batch(BLUE, RED))
    assert leader.cycle(JsonRead(Selection(0), "me")) == []
    leader.cycle(Chosen(2, FIRST, encode_batch(FIRST, [Trim(first_revision, 1)])))
    (page,) = leader.confirm()
    assert [entry["revision"] for entry in page["entries"]] == revisions
    assert (page["read"], page["first_revision"], page["next_revision"]) == (0, first_revision, 3)


def test_a_page_and_a_trimmed_refusal_include_the_cluster_id() -> None:
    leader = Leader(encode_batch(FIRST, [Upgrade(RELEASE)]), batch(BLUE, RED), encode_batch(FIRST, [Trim(2, 1)]))
    leader.cluster_id.adopt(CLUSTER_ID)
    assert [leader.read(revision)["cluster_id"] for revision in (1, 2, 99)] == [CLUSTER_ID] * 3
    assert [list(leader.read(revision))[-1] for revision in (1, 2)] == ["first_revision", "end_revision"]


def test_a_new_cluster_sends_no_page_before_it_has_an_id() -> None:
    leader = Leader()
    leader.cluster_id.is_awaited = True
    assert leader.cycle(READ) == leader.confirm() == []
    leader.cluster_id.adopt(CLUSTER_ID)
    leader.cluster_id.is_awaited = False
    assert leader.cycle(TIMER)[0]["cluster_id"] == CLUSTER_ID


def test_the_pause_is_longer_only_while_the_log_grows() -> None:
    leader = Leader(batch(BLUE))
    pauses = []
    for _ in range(2):
        leader.read(1)
        pauses.append(started(leader.effects)[NEXT_READ].after_seconds)
    assert pauses[0] == 3 * pauses[1]


def test_a_confirmation_does_not_cover_a_read_that_arrived_after_it_began() -> None:
    leader = Leader()
    assert leader.cycle(READ) == leader.cycle(READ) == []
    assert len(leader.confirm()) == 1
    assert leader.cycle(TIMER) == leader.cycle(TIMER) == []
    assert len(leader.confirm()) == 1


def test_a_page_waits_for_the_slots_that_were_in_flight() -> None:
    leader = Leader()
    assert leader.cycle(READ) == leader.cycle(EndConfirmed(1, end_slot=1)) == leader.cycle(TIMER) == []
    assert NEXT_READ in started(leader.effects)
    leader.cycle(Chosen(0, FIRST, batch(BLUE)))
    assert leader.cycle(TIMER)[0]["end_revision"] == 2


def test_a_leader_without_a_quorum_refuses_and_later_recovers() -> None:
    leader = Leader(batch(BLUE))
    assert leader.cycle(READ) == leader.cycle(TIMER) == []
    leader.time.milliseconds += 3000
    assert leader.cycle(TIMER) == [NO_LEADER]
    assert leader.cycle(READ) == leader.confirm() == []
    assert leader.confirm()[0]["end_revision"] == 2


def test_a_deposed_leader_refuses_waiting_and_new_reads() -> None:
    leader = Leader(batch(BLUE))
    leader.cycle(READ)
    assert leader.cycle(Deposed(COMPETING_BALLOT)) == leader.cycle(READ) == [NO_LEADER]
    assert leader.confirm() == []
    assert leader.queries.is_idle


def test_a_flood_gets_one_page_after_each_pause_and_the_rest_is_refused() -> None:
    leader = Leader(batch(BLUE))
    leader.read(1)
    assert [answer for _ in range(100) for answer in leader.cycle(READ)] == [OVERLOADED] * 36
    assert leader.cycle(TIMER) == []
    assert len(leader.confirm()) == 1
    assert leader.cycle(READ) == leader.cycle(Expired("another")) == []
    assert len(leader.cycle(TIMER)) == 1
    leader.time.milliseconds += 3000
    assert leader.cycle(TIMER) == [OVERLOADED] * 63
    assert leader.read(1)["entries"]


def test_a_flood_yields_to_other_consumers_and_to_writes() -> None:
    leader = Leader(batch(BLUE))
    leader.read(9)
    leader.read(9)
    polite_seconds = started(leader.effects)[NEXT_READ].after_seconds
    for message in (*[JsonRead(Selection(9), "me")] * 60, JsonRead(Selection(9), "other", "polite"), TIMER):
        leader.cycle(message)
    leader.confirm()
    assert leader.cycle(TIMER)[0]["id"] == "polite"
    flood_seconds = started(leader.effects)[NEXT_READ].after_seconds
    assert flood_seconds == 4 * polite_seconds
    leader.cycle(Chosen(1, FIRST, batch(RED)))
    leader.cycle(TIMER)
    assert started(leader.effects)[NEXT_READ].after_seconds == 3 * flood_seconds


def test_the_reads_of_many_consumers_are_bounded_together() -> None:
    leader = Leader()
    for number in range(1000):
        assert leader.cycle(JsonRead(Selection(1), f"c{number}")) == []
    assert leader.cycle(READ) == [OVERLOADED]


@pytest.mark.parametrize("limit", [0, 10_000])
@pytest.mark.parametrize("payload_bytes", [1024, 1100, 5000])
def test_pages_are_shortened_to_the_limit_of_the_transport(payload_bytes: int, limit: int) -> None:
    values = ["x" * (number * 37 % 300) for number in range(120)]
    commands = [Command(f"c{number}", json.dumps(value).encode()) for number, value in enumerate(values)]
    leader = Leader(batch(*commands), payload_bytes=payload_bytes)
    received: list[str] = []
    while len(received) < len(values):
        page = leader.read(len(received) + 1, limit=limit)
        received += [entry["value"] for entry in page["entries"]]
        size = len(leader.effects.announce[0].payload)
        assert size <= payload_bytes
        assert size > payload_bytes / 2 or received == values
        assert page["next_revision"] == len(received) + 1
    assert received == values


def test_an_entry_above_the_limit_of_the_transport_ends_a_page_and_is_refused_by_its_revision() -> None:
    leader = Leader(batch(BLUE, Command("large", b'"%b"' % (b"x" * 1000)), RED), payload_bytes=1024)
    assert leader.read(1)["next_revision"] == 2
    assert leader.read(2)["reason"].startswith("revision 2 is too large for the transport's max_payload_bytes, 1024")
    assert leader.read(3)["entries"][0]["value"] == "red"
