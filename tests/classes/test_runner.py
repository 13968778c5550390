"""A method's changes to its object reach every other host, or the call is undone."""

import copy
import heapq
import sys
import threading
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import Enum
from functools import cached_property
from random import Random
from typing import Annotated, Any, NamedTuple
from uuid import uuid4
from zoneinfo import ZoneInfo

import pytest
from msgspec import Meta, Struct
from msgspec.msgpack import decode, encode

from redpaxos.classes.changes import CHANGE_BYTES, decode_edits, decode_outcome
from redpaxos.classes.replicated import NO_SUCH_METHOD, Answer, methods_of, read
from redpaxos.machines.raised import Raised
from tests.classes.classes import Host


@dataclass(order=True)
class Row:
    count: int = 0
    tags: list[str] = field(default_factory=list)
    at: datetime | None = None

    @cached_property
    def double(self):
        return 2 * self.count


@dataclass
class Special(Row):
    why: str = ""


@dataclass(slots=True)
class Slim:
    count: int


@dataclass(unsafe_hash=True)
class Hashed:
    count: int


@dataclass
class Taxed:
    cents: int

    def __post_init__(self):
        self.cents += 19


@dataclass
class Noted:
    value: Annotated[Any, ["metadata without a hash"]]


class Point(Struct, rename="upper", dict=True):
    x: int
    y: Any = None


class Pair(NamedTuple):
    left: int
    right: int


class Colour(Enum):
    RED = "red"


class Nowhere(tzinfo):
    def utcoffset(self, moment):
        return timedelta(0)


class Fickle:
    """Used to build an argument type whose decoding fails only on the node."""

    fails = False


@dataclass
class GroupMessage:
    def __post_init__(self):
        if Fickle.fails:
            raise SystemExit


NAMES = {"copy": copy, "heapq": heapq, "threading": threading, "replace": replace, "uuid4": uuid4, "UTC": UTC}
NAMES |= {kind.__name__: kind for kind in (Counter, OrderedDict, defaultdict, deque, date, time, timezone, Decimal)}
NAMES |= {"ZoneInfo": ZoneInfo}


class Shop:
    rows: dict[int, Row] = {}  # noqa: RUF012
    queue: list[Row] = []  # noqa: RUF012
    seen: set[int] = set()  # noqa: RUF012
    totals: Annotated[dict[str, int], Meta(title="totals")] = defaultdict(int)  # noqa: RUF012
    taxed: Taxed | None = None
    rate: float = 0
    anything: Any = None

    def do(self, code: str) -> None:
        exec(code, globals() | NAMES | {"self": self})

    def post(self, group_message: GroupMessage) -> None: ...

    def wrong(self) -> int:
        self.rate = 1.0
        return "text"

    def large(self, size: int) -> bytes:
        return bytes(size)

    @read
    def look(self, code: str = "") -> str:
        self.do(code)
        return shown(self)

    @read
    def blob(self) -> bytes:
        return bytes(300_000)


def shown(shop):
    added = [(key, getattr(row, "note", None)) for key, row in shop.rows.items()]
    return repr([shop.rows, shop.queue, sorted(shop.seen), shop.totals, shop.taxed, shop.rate, shop.anything, added])


FILL = "self.rows = {n: Row(n) for n in range(4)}; self.queue = [Row(n) for n in range(4)]; self.seen = {1, 2}"


def require_same_everywhere(*steps):
    """After each step, the leader, a follower and a restarted node show what an ordinary object shows."""
    plain = Shop()
    vars(plain).update(rows={}, queue=[], seen=set(), totals=defaultdict(int), rate=0.0)
    leader = Host(Shop)
    follower = Host(Shop, leader.machine)
    for step in steps:
        plain.do(step)
        assert leader.call("do", step) is None, step
        assert leader.read("look") == follower.read("look") == leader.restarted().read("look") == shown(plain), step


CHANGES = [
    "self.rows[1].count += 1",
    "self.rows.get(2).tags.append('a')",
    "self.rows.setdefault(7, Row()).count += 1",
    "self.rows[9] = Row(); self.rows[8] = Row(); self.rows[9].count = 1",
    "self.rows[0] = self.rows.pop(0, Row())",
    "self.rows[5] = Row(); del self.rows[5]; self.rows.pop(77, None)",
    "self.rows[6] = Row(); self.rows.popitem()",
    "self.rows.update({1: Row(5), 11: Row()})",
    "self.rows |= {12: Row(2)}",
    "for row in self.rows.values(): row.count += 1",
    "for _, row in self.rows.items(): row.tags.append('b')",
    "self.rows.copy()[1].count += 1",
    "copy.copy(self.rows)[1].count += 1",
    "copy.deepcopy(self.rows)[1].count += 1; copy.deepcopy(self.totals)['z'] += 1",
    "dict(self.rows)[2].count += 1",
    "{**self.rows}[2].count += 1",
    "(self.rows | {})[1].count += 1; ({} | self.rows)[2].count += 1",
    "self.rows = {key: self.rows[key] for key in reversed(self.rows)}",
    "self.rows = {key: row for key, row in self.rows.items() if key != 3}",
    "self.rows[1] = replace(self.rows[1], count=8)",
    "self.rows[1].count = self.rows[1].count + 0.0 if self.rows[1].count else 1",
    "self.rows[1].tags = list(self.rows[1].tags)",
    "self.rows[20] = Row(); self.queue.append(self.rows.pop(20))",
    "self.queue.append(Row(3))",
    "self.queue.append(Row(7)); self.queue.pop(0)",
    "self.queue.append(Row(6)); self.queue = self.queue[1:]",
    "self.queue.insert(1, Row(9)); self.queue.pop()",
    "self.queue[-1].tags.append('c')",
    "self.queue.reverse()",
    "self.queue[0] = replace(self.queue[0])",
    "row = heapq.heappop(self.queue); row.tags.append('d'); heapq.heappush(self.queue, row)",
    "self.seen.add(len(self.seen) + 5); self.seen.discard(1)",
    "self.seen = {4, 2}",
    "self.seen.discard(2); self.seen.update(range(100, 200)); self.seen -= set(range(100, 200)); self.seen.add(2)",
    "self.totals['a'] += 1; self.totals.copy()['b'] += 1",
    "self.anything = self.rows; self.rows = copy.deepcopy(self.rows)",
    "self.anything = [1]",
    "self.anything = {'a': 1}",
    "self.rate += 1",
]


@pytest.mark.parametrize("step", CHANGES)
def test_a_change_reaches_every_host(step):
    require_same_everywhere(FILL, step, step)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_changes_in_any_order_reach_every_host(seed):
    require_same_everywhere(FILL, *Random(seed).choices(CHANGES, k=40))


def test_collections_can_be_emptied_and_filled_again():
    emptied = "self.rows.clear(); self.queue.clear(); self.seen.clear()"
    require_same_everywhere(FILL, emptied, "self.queue.append(Row())", FILL, "self.rows = {}", FILL)
    assert Host(Shop).call("do", "self.rows.popitem()").type_name == "KeyError"


@pytest.mark.parametrize(
    "value",
    [
        "2**200",
        "-(2**70)",
        "(1, 0.5, [b'a', None, True])",
        "float('nan')",
        "frozenset({(1, 2)})",
        "{(1, 2): {3}}",
        "defaultdict(list, a=[1])",
        "defaultdict(Row)",
        "defaultdict(None, a=1)",
        "[Counter('aab'), OrderedDict(b=1, a=2), deque([1], 3), bytearray(b'a')]",
        "datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo('Europe/Berlin'))",
        "datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=2), 'east'))",
        "[datetime(2030, 1, 1), time(1, tzinfo=UTC), date(2030, 1, 1), timedelta(3), Decimal('1.10')]",
        "[Colour.RED, Pair(1, 2), Point(1, (2,)), Slim(1), Special(1, why='so'), Noted(2**70)]",
        "[(1, 2)] * 2",
    ],
)
def test_a_value_round_trips(value):
    require_same_everywhere(f"self.anything = {value}", f"self.rows[1] = Row(at={value})", f"self.rate = {value}")


@pytest.mark.parametrize(
    ("first", "then"),
    [
        ("self.anything = [Slim(1)]", "self.anything[0].count = 2"),
        ("self.anything = Point(1)", "self.anything.x = 2; self.anything.note = 'a'"),
        ("self.anything = OrderedDict(a=1, b=2)", "self.anything.move_to_end('a')"),
        ("self.anything = ({'a': 1},)", "self.anything[0]['b'] = self.anything[0].pop('a')"),
        ("self.anything = bytearray(2)", "self.anything[0] = 1"),
        ("self.taxed = Taxed(100)", "self.taxed.cents += 1"),
        ("self.rows[1] = Row()", "self.rows[1].note = 'undeclared'"),
        ("self.rows[1] = Row(1)", "self.rows[1].count = True"),
        (
            "self.rows[1] = Row(at=datetime.fromtimestamp(0, UTC))",
            "r = self.rows[1]; r.at = r.at.astimezone(timezone.max)",
        ),
        ("self.rate = 1.0", "self.rate = 1"),
    ],
)
def test_a_change_inside_a_value_is_found(first, then):
    require_same_everywhere(first, then)


@pytest.mark.parametrize(
    ("step", "name"),
    [
        ("self.rows[7] = self.rows[8] = Row()", "rows"),
        ("self.rows[7] = self.rows[1]", "rows"),
        ("self.rows[1].tags = self.rows[2].tags", "rows"),
        ("self.queue.append(self.rows[1])", "queue"),
        ("self.rows[7] = self.queue[0]", "rows"),
        ("self.anything = self.rows", "anything"),
        ("self.anything = self.queue", "anything"),
        ("self.anything = [Hashed(1)] * 2", "anything"),
        ("self.anything = []; self.anything.append(self.anything)", "anything"),
        ("self.anything = threading.Lock()", "anything"),
        ("self.anything = datetime(2030, 1, 1, tzinfo=Nowhere())", "anything"),
        ("self.anything = type('Row', (Row,), {})()", "anything"),
        ("self.totals = defaultdict(lambda: 0)", "totals"),
        ("del self.rows[1].count; self.rows[1].tags = self", "rows"),
        ("self.cache = 1", "cache"),
        (f"self.rows[1].tags.append('a' * {CHANGE_BYTES})", "rows"),
    ],
)
def test_a_change_that_cannot_be_stored_is_undone_and_names_its_field(step, name):
    host = Host(Shop)
    host.call("do", FILL)
    before = (host.read("look"), host.machine.digest())
    reason = host.call("do", f"self.rate = 2.0; {step}").reason
    assert reason.startswith(f"field {name!r}")
    assert reason.endswith("the call was undone")
    assert (host.read("look"), host.machine.digest()) == before


def test_a_call_whose_result_does_not_fit_is_undone():
    host = Host(Shop)
    assert host.call("wrong").raised.type_name == "TypeError"
    assert host.read("look") == Host(Shop).read("look")


def test_an_object_that_was_shared_may_leave_one_of_its_places():
    require_same_everywhere(
        FILL,
        "self.rows[7] = self.rows[1]; self.rows[1] = Row()",
        "self.rate = [1]; self.anything = None",
        "self.taxed = self.rate; self.rate = 0.0",
    )


def test_a_row_may_replace_another_that_it_held():
    require_same_everywhere("self.rows[1] = Row(at=Row()); self.rows[2] = Row()", "self.rows[2] = self.rows.pop(1).at")


def test_reordering_a_set_inside_a_row_is_not_a_change():
    host = Host(Shop)
    host.call("do", "self.anything = {1: {0, 8, 16}}; self.rows[1] = Row(at={0, 8, 16})")
    host.call("do", "self.rows[1].at = {16, 8, 0}")
    assert decode_outcome(host.last_change).edits == b""


def test_a_result_that_exceeds_a_slot_is_rejected():
    assert "its result is too large" in Host(Shop).call("large", CHANGE_BYTES).reason


@pytest.mark.parametrize("error", ["OSError(28, 'full')", "MemoryError()", "SystemExit()", "KeyboardInterrupt()"])
def test_any_exception_is_a_result_and_earlier_changes_are_kept(error):
    host = Host(Shop)
    result = host.call("do", f"self.seen.add(12345); raise {error}")
    assert isinstance(result, Raised)
    assert error.startswith(result.type_name)
    assert "12345" in host.restarted().read("look")


@pytest.mark.parametrize(
    "step", ["self.rows[1].count = 9", "self.totals['new']", "self.queue.pop(); 1 / 0", "self.cache = 1"]
)
def test_changes_made_by_a_read_are_undone(step):
    host = Host(Shop)
    host.call("do", FILL)
    before = host.read("look")
    assert "is marked as a read, but changed field" in host.read("look", step).reason
    assert host.read("look") == before


def test_a_read_may_fill_a_cache_and_may_raise():
    host = Host(Shop)
    host.call("do", FILL)
    assert host.read("look", "self.rows[1]._last = self.rows[1].double") == host.restarted().read("look")
    assert host.read("look", "1 / 0").raised == Raised("ZeroDivisionError", "division by zero")


def test_a_mismatched_call_is_rejected_and_a_command_sent_as_a_query_does_not_run(monkeypatch):
    host = Host(Shop)
    command = methods_of(Shop)["do"].encode("self.rate = 5.0")
    post = methods_of(Shop)["post"].encode(GroupMessage())
    monkeypatch.setattr(Fickle, "fails", True)
    answers, outcomes = host.runner.run(host.machine.job_for(host.runner.version, [command, b"?"], [b"?", post]))
    assert [decode(answer, type=Answer) for answer in answers] == [b"", NO_SUCH_METHOD]
    unknown, undecodable = (decode(host.machine.apply(outcome), type=Answer) for outcome in outcomes)
    assert unknown == NO_SUCH_METHOD
    assert "arguments cannot be decoded" in undecodable.reason
    assert host.read("look") == Host(Shop).read("look")


def test_a_job_ends_early_when_its_responses_or_changes_are_large():
    host = Host(Shop)
    reads = [methods_of(Shop)["blob"].encode()] * 3
    calls = [methods_of(Shop)["large"].encode(CHANGE_BYTES // 2)] * 3
    assert list(map(len, host.runner.run(host.machine.job_for(host.runner.version, reads, calls)))) == [2, 2]


@pytest.mark.slow
@pytest.mark.parametrize(
    "step", ["self.rows[5].count += 1", "self.queue.pop(0)", "self.queue[5].count = 0", "self.seen.add(-1)"]
)
def test_the_log_carries_only_what_has_changed(step):
    host = Host(Shop)
    host.call("do", FILL.replace("4", "1000").replace("{1, 2}", "set(range(1000))"))
    host.call("do", step)
    (edit,) = decode_edits(decode_outcome(host.last_change).edits)
    assert len(edit.removed) + len(edit.written) == 1
    assert len(encode(edit)) < 60


def test_one_row_takes_the_same_steps_however_many_rows_there_are():
    def steps(row_count):
        leader = Host(Shop)
        follower = Host(Shop, leader.machine)
        leader.call("do", f"self.rows = {{n: Row(n) for n in range({row_count})}}")
        follower.read("blob")
        events = []
        tracer = sys.getprofile()
        sys.setprofile(lambda *_: events.append(None))
        try:
            leader.call("do", "self.rows[5].count += 1")
            follower.read("blob")
        finally:
            sys.setprofile(tracer)
        return len(events)

    steps(10)
    assert steps(10) == steps(1000)
