"""A change to a table in the body of a class is rejected if it is certainly lost, and otherwise causes a warning."""

import sys

import pytest
from msgspec.msgpack import decode, encode

from redpaxos.classes.replicated import (
    asking_for_details,
    asking_for_warnings,
    methods_of,
    split_warnings,
)
from redpaxos.paxos.errors import ConfigurationError
from tests.classes.deploys import Deploy

BODY = """
total: int = 0
TABLE = {}
def run(self, key: str) -> Any:
    {}
"""
FILL = "if key not in T: T[key] = len(key) | return T[key]"


def deploy(table, steps):
    return Deploy(BODY.format(table, steps.replace(" | ", "\n    ").replace("T", "Shop.TABLE")))


@pytest.mark.parametrize(
    ("table", "steps"),
    [
        ("{}", FILL),
        ("{}", "return T.setdefault(key, [key])"),
        ("{'rates': {'x': 1}}", "return T['rates'].setdefault(key, 2)"),
        ("{'a': 1000.0}", "T['a'] = float('1000') | T[key + 'x'] = 1 | return 1"),
        ("{}", "raise ValueError(T.setdefault(key, 1))"),
        ("defaultdict(lambda: 5, gold=0)", "self.total += T[key]"),
        ("defaultdict(lambda: 5, gold=0)", "return T[key]"),
        ("defaultdict(list)", "assert not T[key]"),
        ("None", "T = T or {'a': 1} | return T['a']"),
        ("{}", "T = T or {'a': 1} | return T['a']"),
        ("[]", "T = T or {'a': 1} | return T['a']"),
        ("[None] * 3", "T[len(key)] = 7 | return 7"),
        ("[3, 1, 2]", "T.sort() | return T[0]"),
        ("['x', 'y']", "T.pop(0) | T.append(key) | return 1"),
        ("[1]", "T.append(T[-1] * 2) | return T[-1]"),
        ("OrderedDict(a=1, x=2)", "T[key] = 1 | T.move_to_end(key) | len(T) > 2 and T.popitem(False) | return 1"),
        ("deque([0], maxlen=1)", "T.append(key) | return 1"),
        ("{'ids': itertools.count(), 'next': 1}", "return T.setdefault(key, 1)"),
        ("0", "T += 1 | self.total += 1"),
        ("{}", "if key not in T: T[key] = len(key) | assert T[key]"),
        ("{'x': (1,)}", "T.setdefault(key, re.compile(key)).match('a')"),
        ("{}", "try: T[key] | except KeyError: T[key] = 1"),
        ("{}", "if T.get(key) is None: T[key] = re.match('z', key)"),
    ],
)
def test_an_ambiguous_change_succeeds_with_a_warning(table, steps):
    host = deploy(table, steps)
    before = host.show("Shop.TABLE")
    for key in ("a", "bb", "a"):
        assert "undone" not in str(host.call("run", key))
    (warning,) = host.runner.warnings
    assert "'TABLE'" in warning
    assert host.show("Shop.TABLE") != before


@pytest.mark.parametrize(
    ("table", "steps"),
    [
        ("{}", "T[key] = 1"),
        ("{}", "T.update({key: 1})"),
        ("{}", "T |= {key: 1}"),
        ("{}", "T[key] = T.get(key, 0) + 1"),
        ("{}", "T[len(T)] = None"),
        ("{}", "T.setdefault(key, 0) | T[key] += 1"),
        ("{}", "T.setdefault(key, set()).add(1)"),
        ("{}", "assert key not in T | T[key] = 1"),
        ("{}", "if key in T: return T[key] | T[key] = 0"),
        ("{}", "self.total += key in T | T.setdefault(key, 1)"),
        ("{}", "if key in T: self.total = print | T.setdefault(key, 1)"),
        ("{'a': 1}", "T.pop(key, None)"),
        ("{'a': 1}", "T[key] += 1 | return T[key]"),
        ("{'a': 1}", "T = {**T, key: 2} | return 1"),
        ("{'a': {'b': 1}}", "T[key]['b'] = 2 | return 1"),
        ("[0]", "T[0] += 1 | return T[0]"),
        ("0", "T += 1 | return T"),
        ("SimpleNamespace(count=0)", "T.count += 1 | return T.count"),
        ("defaultdict(int)", "T[key] += 1"),
        ("defaultdict(int, a=1)", "del T[key]"),
        ("defaultdict(list)", "T[key].append(1)"),
    ],
)
def test_a_change_that_is_certainly_lost_is_rejected_and_undone(table, steps):
    host = deploy(table, steps)
    before = host.show("Shop.TABLE")
    assert "'TABLE'" in host.call("run", "a").reason
    assert host.show("Shop.TABLE") == before
    assert host.runner.warnings == ()
    assert host.show("self.total, type(Shop.TABLE) in (dict, defaultdict, list, int, SimpleNamespace)") == "(0, True)"


def test_a_validating_method_may_use_a_memoizing_helper_and_is_repeated_only_once():
    host = Deploy(
        """
        total: int = 0
        RUNS: ClassVar[list] = []
        RATES = dict()
        def _rate(self, code):
            if code not in self.RATES: self.RATES[code] = len(code)
            return self.RATES[code]
        def check(self, codes: list[str]) -> None:
            self.RUNS.append(codes[0])
            if not self._rate(codes.pop()): raise ValueError
        """
    )
    assert [host.call("check", [code]) for code in ("a", "bb", "a")] == [None] * 3
    assert host.show("Shop.RUNS, Shop.RATES, type(Shop.RATES)") == repr(
        (["a", "a", "bb", "a"], {"a": 1, "bb": 2}, dict)
    )
    assert len(host.runner.warnings) == 1


@pytest.mark.parametrize(("table", "iterator"), [("itertools.count()", "T"), ("{'ids': iter([1, 2])}", "T['ids']")])
def test_an_advanced_iterator_is_rejected_though_the_call_stores_something(table, iterator):
    host = deploy(table, f"self.total += 1 + next({iterator}) | return 1")
    assert "'TABLE'" in host.call("run", "a").reason
    assert host.show("self.total") == "0"


def test_a_factory_that_fails_rejects_only_its_call():
    host = deploy("defaultdict([1].pop)", "T[key]")
    assert "cannot be compared" in host.call("run", "a").reason


def test_a_large_table_that_has_caused_a_warning_is_only_counted(monkeypatch):
    host = deploy("dict.fromkeys(range(2000), 1)", FILL)
    assert host.call("run", "a") == 1
    monkeypatch.delattr("redpaxos.classes.body.describe")
    assert [host.call("run", key) for key in ("a", "bb")] == [1, 2]


@pytest.mark.parametrize(("asking", "count"), [(asking_for_warnings, 1), (asking_for_details, 0), (bytes, 0)])
def test_only_a_caller_that_asks_gets_the_warning(asking, count):
    host = deploy("{}", FILL)
    command = asking(methods_of(host.kind)["run"].encode("a"))
    _, (change,) = host.runner.run(host.machine.job_for(host.runner.version, [], [command]))
    answer, warnings = split_warnings(host.machine.apply(change))
    assert (decode(answer), len(warnings)) == (encode(1), count)


def test_the_response_of_another_machine_has_no_warnings():
    assert split_warnings(b"\xc1other") == (b"\xc1other", [])


def test_only_fields_need_annotations_that_can_be_resolved():
    with pytest.raises(ConfigurationError, match="Missing"):
        Deploy("total: 'list[Missing]' = []")
    # Before Python 3.14, the class statement itself evaluates annotations.
    logger = "Missing" if sys.version_info >= (3, 14) else "logging.Logger"
    body = f"log: ClassVar[{logger}] = logging.getLogger(); total: int = 0\ndef _help(self, log: {logger}): ..."
    assert Deploy(body).do("self.total = 1").show("self.total") == "1"
