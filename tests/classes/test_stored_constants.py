"""A node warns once if a stored value overrides a constant in the code, and two annotations end the warning."""

import pytest

from redpaxos.classes.constants import describe_override, describe_replacement
from tests.classes.deploys import Deploy
from tests.paxos.requests.class_node import Node, Sum, add

TYPES = "import heapq\ndef computed(value): return value"


def redeployed(first_body, second_body):
    return Deploy(second_body, TYPES, Deploy(first_body, TYPES).do("pass")).do("pass")


@pytest.mark.parametrize(
    "body",
    [
        "LIMIT: Final[int] = computed(1)",
        "LIMIT: int = computed(1)",
        "LIMIT: list[int] = computed([1])\ndef _has(self, one): return one in self.LIMIT",
        "LIMIT: Final[int]\ndef __init__(self): self.LIMIT = 1",
    ],
)
def test_a_stored_value_is_reported_only_if_it_differs_from_the_code(body):
    assert redeployed(body, body).runner.overridden == ()
    host = redeployed(body, body.replace("1", "2"))
    host.runner.unload()
    assert "1" in host.show("self.LIMIT")
    assert host.runner.overridden == ("LIMIT",)


@pytest.mark.parametrize(
    ("former", "annotation", "shown"),
    [
        ("dict[str, date]", "ClassVar[dict[str, date]]", 2),
        ("dict[str, date]", "Annotated[dict[str, date], 'stored']", 1),
        ("Final[dict[str, date]]", "ClassVar[dict[str, date]]", 2),
        ("Final[dict[str, date]]", "Annotated[dict[str, date], 'stored']", 1),
        ("Final[dict[str, date]]", "Final[Annotated[dict[str, date], 'stored']]", 1),
        ("Final[dict[str, date]]", "Annotated[Final[dict[str, date]], 'stored']", 1),
    ],
)
def test_each_advised_annotation_does_what_the_warning_says(former, annotation, shown):
    value = "computed({'start': date(2030, 1, @)})"
    host = redeployed(f"DAYS: {former} = {value.replace('@', '1')}", f"DAYS: {annotation} = {value.replace('@', '2')}")
    assert host.show("self.DAYS['start'].day") == str(shown)
    assert host.runner.overridden == ()


def test_a_literal_that_is_annotated_as_stored_ignores_a_deploy():
    body = "shards: Final[Annotated[int, 'stored']] = 1"
    assert redeployed(body, body.replace("1", "2")).show("self.shards") == "1"


@pytest.mark.parametrize(
    "body",
    [
        "total: int = 0\ndef change(self) -> None: self.total += 1",
        "TOTAL: int = 0\ndef change(self) -> None: self.TOTAL += 1",
        "rows: Final[list[int]] = [0]\ndef change(self) -> None: self.rows.append(1)",
        "rows: Final[list[int]] = []\ndef change(self) -> None: heapq.heappush(self.rows, 1)",
    ],
)
def test_a_field_that_a_method_changes_is_not_reported(body):
    first = Deploy(body, TYPES)
    assert first.call("change") is None
    assert Deploy(body, TYPES, first).do("pass").runner.overridden == ()


def test_an_equal_value_with_another_encoding_is_not_reported():
    host = Deploy("IDS: frozenset[int] = computed(frozenset({1, 2}))", TYPES).store_plain("IDS", [2, 1]).do("pass")
    assert host.runner.overridden == ()


def test_a_stored_value_that_cannot_be_compared_is_reported():
    types = "class Mode(Enum):\n    A = 1\n    B = 2\n    def __repr__(self): return {1: 'A'}[self.value]"
    host = Deploy("MODE: Mode = Mode.A", types).store_plain("MODE", 2).do("pass")
    assert host.runner.overridden == ("MODE",)


def test_a_literal_that_an_earlier_version_has_stored_is_replaced_only_if_final_and_reported_once():
    host = redeployed("A: Final[int] = computed(1); B: int = computed(1)", "A: Final[int] = 2; B: int = 2")
    assert host.show("self.A, self.B") == "(2, 1)"
    host.runner.unload()
    assert host.do("pass").runner.override_warnings(0) == [describe_replacement("A"), describe_override("B")]


@pytest.mark.parametrize(
    ("body", "shown", "reported"),
    [
        ("A: Final[int] = 1", "1", ()),
        ("A: Final[str] = 'one'", "'one'", ("A",)),
        ("A: ClassVar[int] = 2", "2", ()),
        ("A: Final[Annotated[int, 'stored']] = 2", "1", ()),
    ],
)
def test_a_replaced_value_stays_stored_and_is_reported_while_it_differs(body, shown, reported):
    host = Deploy(body, TYPES, redeployed("A: Final[int] = computed(1)", "A: Final[int] = 2"))
    assert (host.show("self.A"), host.runner.overridden) == (shown, reported)


def test_an_equal_final_value_with_another_encoding_is_not_reported():
    host = Deploy("IDS: Final[frozenset[int]] = frozenset({1, 2})", TYPES).store_plain("IDS", [2, 1]).do("pass")
    assert host.runner.overridden == ()


def test_a_running_host_reports_that_it_replaces_what_another_version_stores():
    old = Deploy("limit: int = 0", TYPES)
    new = Deploy("limit: Final[int] = 1", TYPES, old)
    assert new.show("self.limit") == "1"
    for reported in ((), ("limit",), ("limit",)):
        old.do("self.limit += 1")
        assert (new.show("self.limit"), new.runner.overridden) == ("1", reported)


def test_hosts_with_different_code_take_turns_on_one_state():
    old = Deploy("LIMIT: Final[int] = computed(1000); total: int = 0", TYPES)
    new = Deploy("LIMIT: Final[int] = 100; total: int = 0", TYPES, old)
    for host in (new, old, new, old):
        host.do("self.total += self.LIMIT")
    assert new.show("self.total") == old.show("self.total") == "2200"


def test_a_running_host_reports_the_value_that_another_host_has_stored():
    first = Deploy("SALT: int = computed(1)", TYPES)
    second = Deploy("SALT: int = computed(2)", TYPES, first)
    assert second.show("self.SALT") == "2"
    first.do("pass")
    assert second.show("self.SALT") == "1"
    assert second.runner.overridden == ("SALT",)


def test_the_node_gets_each_warning_once():
    class Limited(Sum):
        LIMIT: int = 0

        def add(self, amount: int) -> int:
            vars(self).update(LIMIT=amount)
            return amount

    node = Node(Limited).lead()
    node.call(add(1, 1))
    node.execute(*node.run())
    assert node.classes.take_overrides() == []
    node.classes.queues["sum"]._runner.unload()  # noqa: SLF001
    node.call(add(1, 2))
    node.run()
    (line,) = node.classes.take_overrides()
    assert line == f"in its class 'sum', {describe_override('LIMIT')}"
    assert all(part in line for part in ("'LIMIT'", "ClassVar[...]", 'Annotated[..., "stored"]'))
    assert node.classes.take_overrides() == []
