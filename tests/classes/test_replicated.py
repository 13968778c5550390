"""A plain class as a state machine."""

import os
import subprocess
import sys
import threading
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone

import msgspec
import pytest

from redpaxos.classes.replicated import Answer, describe_call, methods_of, read
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.raised import Raised
from redpaxos.paxos.machines.port import batch_executor
from redpaxos.protocol.errors import ConfigurationError
from tests.classes.shop import Order, Shop, run


def restored(machine, kind=Shop):
    other = as_machine("shop", kind())
    other.digest()
    other.restore(machine.snapshot())
    return other


@pytest.fixture
def shop():
    return as_machine("shop", Shop())


def test_a_snapshot_keeps_the_state_and_the_order_of_dicts(shop):
    first = shop.digest()
    assert run(shop, "add", "b", "x", "y", rate=2, extra=1) == Order({"x", "y"})
    run(shop, "add", "a")
    assert restored(shop).digest() == shop.digest() != first
    assert run(restored(shop), "names") == ["b", "a"]
    assert shop.waiter(question := methods_of(Shop)["names"].encode())() == shop.query(question)
    assert run(as_machine("other", Shop()), "names") == []


@pytest.mark.slow
def test_results_and_digests_do_not_depend_on_the_hash_seed():
    """Starts two interpreters."""
    program = f"""from {__name__} import *
shop, methods = as_machine("shop", Shop()), methods_of(Shop)
print(shop.execute(methods["add"].encode("a", *"abcdefghij")),
      shop.execute(methods["label"].encode("a")), shop.digest())"""
    environments = (os.environ | {"PYTHONHASHSEED": seed, "PYTHONPATH": os.pathsep.join(sys.path)} for seed in "12")
    one, other = (
        subprocess.check_output([sys.executable, "-c", program], env=environment) for environment in environments
    )
    assert one == other


def test_a_digest_does_not_depend_on_a_default_that_differs_between_processes():
    def digest_of_a_node_started_on(today):
        @dataclass
        class Invoice:
            day: date = field(default_factory=lambda: today)

        machine = as_machine("shop", shop := Shop())
        shop.anything = Invoice(date(2020, 1, 1))
        machine.execute(methods_of(Shop)["spoil"].encode("pass"))
        return machine.digest()

    assert digest_of_a_node_started_on(date(2020, 1, 1)) == digest_of_a_node_started_on(date(2020, 1, 2))


@pytest.mark.parametrize(("zone", "is_kept"), [(None, True), (UTC, True), (timezone(timedelta(hours=2)), False)])
def test_a_time_zone_that_a_snapshot_would_lose_shows_in_the_digest(zone, is_kept):
    class Diary(Shop):
        due: datetime | None = None

    machine = as_machine("diary", diary := Diary())
    diary.due = datetime(2020, 1, 1, 12, tzinfo=zone)
    machine.execute(methods_of(Shop)["spoil"].encode("pass"))
    assert (restored(machine, Diary).digest() == machine.digest()) == is_kept


@pytest.mark.parametrize("how", ["self.orders.clear()", "self.cache = 1", "self.orders['a'].tags.add('z'); 1 / 0"])
def test_changes_made_by_a_read_are_undone(shop, how):
    run(shop, "add", "a")
    before = shop.digest()
    assert "is marked as a read, but changed field" in run(shop, "names", how).reason
    assert (shop.digest(), run(shop, "names")) == (before, ["a"])


def test_a_cache_that_a_read_fills_in_a_dataclass_is_not_part_of_the_digest(shop):
    run(shop, "add", "a", "x")
    other = restored(shop)
    assert run(shop, "names", "self.orders['a']._year = self.orders['a'].year") == ["a"]
    assert run(shop, "add", "b") == run(other, "add", "b")
    assert shop.digest() == other.digest()


def test_a_command_is_described_as_a_call():
    assert describe_call(methods_of(Shop)["add"].encode("a", "x", rate=2)) == "add(name='a', tags=['x'], rate=2.0)"
    assert describe_call(b"\xff") is describe_call(msgspec.msgpack.encode(["add", {"name": b"\xc1"}])) is None


def test_the_exception_of_a_read_is_its_response(shop):
    assert run(shop, "names", "1 / 0").raised == Raised("ZeroDivisionError", "division by zero")


def test_a_command_sent_as_a_query_is_not_executed(shop):
    shop.query(methods_of(Shop)["add"].encode("a"))
    assert run(shop, "names") == []


def test_a_later_version_adds_fields_and_arguments(shop):
    @dataclass
    class LaterOrder(Order):
        note: str = ""

    LaterOrder.__name__ = "Order"

    class Later(Shop):
        orders: dict[str, LaterOrder] = {}  # noqa: RUF012
        visits: int = 7

        @read
        def names(self, how: str, first: str = "new") -> list[str]:
            return [first, str(self.visits), *self.orders]

    run(shop, "add", "a", "x")
    later = restored(shop, Later)
    assert (later.digest(), run(later, "names", "")) == (shop.digest(), ["new", "7", "a"])
    with pytest.raises(TypeError, match="field 'visits' needs an annotation"):
        restored(later)


@pytest.mark.parametrize(
    "call", [["gone", {}], ["_change", {}], ["add", {}], ["spoil", {"how": b"\x01"}], ["names", {"x": b""}], 7]
)
def test_a_mismatched_call_changes_nothing(shop, call):
    before = shop.digest()
    assert "no such method" in msgspec.msgpack.decode(shop.execute(msgspec.msgpack.encode(call)), type=Answer).reason
    assert shop.digest() == before


def test_a_call_that_every_replica_runs_distinguishes_method_errors_from_system_errors(shop):
    execute, spoil = batch_executor(shop, 4), methods_of(Shop)["spoil"].encode
    assert execute([spoil("raise PermissionError('not yours')")]) == [Raised("PermissionError", "not yours")]
    with pytest.raises(OSError, match="full"):
        execute([spoil("raise OSError(28, 'full')")])


@pytest.mark.parametrize(
    "how",
    [
        "self.orders = defaultdict(Order)",
        "self.orders['a'] = self.orders['b'] = Order()",
        "self.anything = (1, 0.5)",
        "self.add('a').undeclared = 1",
    ],
)
def test_a_state_that_a_snapshot_would_change_has_another_digest(shop, how):
    run(shop, "spoil", how)
    assert restored(shop).digest() != shop.digest()


@pytest.mark.parametrize(
    "how",
    [
        "self.anything = threading.Lock()",
        "self.anything = a = []; a.append(a)",
        "self.rate = 'high'",
        "self.anything = 2**64",
    ],
)
def test_a_field_that_cannot_be_saved_stops_no_node_and_is_named(shop, how):
    run(shop, "spoil", how)
    assert (shop.digest() > 0, run(shop, "names")) == (True, [])
    with pytest.raises(TypeError, match=r"field '(anything|rate)'"):
        restored(shop)


def method(self) -> None: ...


async def coroutine(self) -> None: ...


@pytest.mark.parametrize(
    ("members", "hints", "why"),
    [
        ({"add": None}, {}, "has no public method"),
        ({"add": lambda self, cents: None}, {}, "needs an annotation for 'cents'"),
        ({"add": coroutine}, {}, "without async"),
        ({"total": 0}, {}, "annotate Mine.total with its type"),
        ({"__init__": lambda self: setattr(self, "total", 0)}, {}, "annotate Mine.total with its type"),
        ({}, {"total": int}, "needs a first value"),
        ({"total": "0"}, {"total": int}, "Expected `int`, got `str`"),
        ({"locks": []}, {"locks": list[threading.Thread]}, "msgspec cannot encode"),
        ({"counts": defaultdict(lambda: 0)}, {"counts": dict[str, int]}, "'counts' cannot be stored"),
        (
            dict.fromkeys(("execute", "query", "digest", "snapshot"), method),
            {},
            "needs the methods restore, waiter: see",
        ),
    ],
)
def test_a_class_that_cannot_be_replicated_is_rejected_at_startup(members, hints, why):
    with pytest.raises(ConfigurationError, match=why):
        as_machine("mine", type("Mine", (), {"add": method, "__annotations__": hints} | members)())


def test_the_response_to_a_mismatched_call_has_the_bytes_of_release_4(shop):
    reason = "the class that the nodes run has no such method, or it takes other arguments"
    assert shop.execute(msgspec.msgpack.encode(["gone", {}])) == msgspec.msgpack.encode([reason, None])
