"""Run the same calls on a replicated class and a plain object. Each call must match or be rejected.

The plain object uses the new version, which is a superset of the old one, and is never stored or copied. It skips the
calls that were rejected. Results are compared as text, so the check shares no code with the product.
"""

import re
import sys
from collections import Counter, deque
from enum import Enum
from functools import lru_cache
from random import Random
from types import ModuleType

from msgspec.msgpack import decode

from redpaxos.classes.replicated import Answer, NoResult, methods_of
from redpaxos.classes.runner import Runner
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.raised import Raised
from redpaxos.protocol.errors import ConfigurationError
from tests.verification.properties.classes.sources import draw_design, source_of

CALLS = (
    *("put", "put_subclass", "remove", "move", "replace", "add", "add_and_raise", "add_or_ignore", "change_value"),
    *("change_undeclared", "change_other", "use_new", "use_constants", "show_row", "read_row", "show"),
)
EVENTS = ("restart", "failover", "deploy", "rollback")
# A new process of the new version shows what is really stored.
AUDIT = [("deploy", 0, 0), ("show", 0, 0)]

_MODULE = "generated_store"
_TOKEN = re.compile(r"token-\w+")


class DifferenceError(AssertionError):
    """The replicated class returned a different result than the plain object."""


class NeedlessRejectionError(AssertionError):
    """A class or call was rejected, although the manual says that it is supported."""


def draw(seed):
    """Return a design and its steps. A step is a name, a key and a number."""
    chance = Random(seed)
    design = draw_design(chance)
    names = chance.choices([*CALLS, *EVENTS, "put", "use_new", "use_new", "failover"], k=40)
    steps = [(name, chance.randrange(3), chance.randrange(6)) for name in names]
    return design, [(chance.choice(["deploy", "restart"]), 0, 0), ("put", 0, 1), ("put", 1, 1), *steps]


def describe(value, hidden):
    """Describe everything that a method can see of a value, except attributes and keys with the hidden name."""
    kind = value.__class__
    declarations = ("__dataclass_fields__", "__struct_fields__", "_fields")
    if names := [name for declaration in declarations for name in getattr(kind, declaration, ())]:
        names = sorted({*names, *getattr(value, "__dict__", ())} - {hidden})
        parts = [f"{name}={describe(getattr(value, name), hidden)}" for name in names]
    elif isinstance(value, dict):
        parts = [f"{describe(key, hidden)}: {describe(value[key], hidden)}" for key in value if key != hidden]
    elif isinstance(value, set):
        parts = [describe(item, hidden) for item in sorted(value, key=lambda item: getattr(item, "key", item))]
    elif isinstance(value, list | tuple | deque):
        parts = [describe(item, hidden) for item in value]
    else:
        return value.name if isinstance(value, Enum) else repr(value)
    options = [f"{name}={getattr(value, name)}" for name in ("maxlen", "default_factory") if hasattr(kind, name)]
    return f"{kind.__name__}({', '.join(parts + options)})"


@lru_cache(2)
def _code(design, is_new):
    return compile(source_of(design, is_new=is_new), _MODULE, "exec")


def _imported(design, is_new):
    """Import a fresh copy of a version, as a new process does, so that its classes keep no state."""
    module = sys.modules[_MODULE] = ModuleType(_MODULE)
    module.hidden = "" if is_new else "extra"
    module.describe = lambda value: describe(value, module.hidden)
    exec(_code(design, is_new), vars(module))
    return module


class Node:
    """A replica and a runner, built only from the source and a snapshot."""

    def __init__(self, design, is_new, release, snapshot):
        self.is_new = is_new
        self.module = _imported(design, is_new)
        try:
            self.machine = as_machine("store", self.module.Store())
        except ConfigurationError as error:
            raise NeedlessRejectionError(str(error)) from error
        self.machine.turn_to(release)
        self.machine.restore(snapshot)
        self._runner = Runner(self.machine.blueprint)

    def call(self, name, arguments, follower):
        """Return a method's result, the name of its exception, or a NoResult if it was rejected."""
        sys.modules[_MODULE] = self.module
        method = methods_of(self.module.Store)[name]
        bodies = [method.encode(*arguments)]
        if method.is_read:
            (result,), _ = self._runner.run(self.machine.job_for(self._runner.version, bodies, []))
        else:
            _, (change,) = self._runner.run(self.machine.job_for(self._runner.version, [], bodies))
            result = self.machine.apply(change)
            assert follower.machine.apply(change) == result
        if isinstance(result, Raised):
            return result.type_name
        answer = decode(result, type=Answer)
        if isinstance(answer, NoResult):
            return answer.raised.type_name if answer.raised else answer
        return method.result.decode(answer)


class Comparison:
    """A leader, a follower and a plain object. `saved` continues another comparison, perhaps of another release."""

    def __init__(self, design, release, saved=None):
        snapshot, calls, versions = saved or ((), (), ())
        self._design = design
        self._release = release
        self._plain_module = _imported(design, is_new=True)
        self._plain = self._plain_module.Store()
        self._leader = Node(design, False, release, snapshot)
        self._follower = Node(design, False, release, snapshot)
        self._calls = []
        # The values of `is_new` with which calls have run.
        self._versions = set(versions)
        # Maps each random default of the plain object to that of the replicated class.
        self._tokens = {}
        self.counts = Counter()
        for call in calls:
            self._call_plain(*call)

    def save(self):
        return list(self._leader.machine.snapshot()), self._calls, list(self._versions)

    def run(self, steps):
        for name, *arguments in steps:
            if name == "failover":
                self._leader, self._follower = self._follower, self._leader
            elif name in EVENTS:
                is_new = self._leader.is_new if name == "restart" else name == "deploy"
                self._leader = Node(self._design, is_new, self._release, self._leader.machine.snapshot())
            elif name != "use_new" or self._leader.is_new:
                self._compare(name, arguments)
        return self

    def _call_plain(self, name, arguments):
        self._calls.append((name, arguments))
        self._plain_module.hidden = self._leader.module.hidden
        self._plain.LIMIT = 3 if self._leader.is_new and self._design.deploy == "constant" else 10
        try:
            return getattr(self._plain, name)(*arguments)
        except (LookupError, ValueError) as error:
            return type(error).__name__

    def _compare(self, name, arguments):
        self._versions.add(self._leader.is_new)
        found = self._leader.call(name, arguments, self._follower)
        self.counts["rejected" if isinstance(found, NoResult) else "equal", name] += 1
        if isinstance(found, NoResult):
            if not self._may_reject(name, found.reason):
                raise NeedlessRejectionError(f"{name}: {found.reason}")
            return
        found = str(found)
        expected = str(self._call_plain(name, arguments))
        # A random default may be anything, but it must never change once a caller has seen it.
        for plain, replicated in zip(_TOKEN.findall(expected), _TOKEN.findall(found), strict=False):
            expected = expected.replace(plain, self._tokens.setdefault(plain, replicated))
        if found != expected:
            raise DifferenceError(f"{name}:\n  plain      {expected}\n  replicated {found}")

    def _may_reject(self, name, reason):
        """Return whether the manual gives a reason to reject this call."""
        design = self._design
        if name == "change_other":
            return design.is_unannotated and "other" in reason.lower()
        if name == "change_undeclared" and design.kind == "NamedTuple" and "come back as another" in reason:
            # A subclass of a NamedTuple can take attributes, but only its items can be stored.
            return True
        if name == "use_constants" or len(self._versions) == 1 or design.deploy in ("field", "constant"):
            return False
        if self._leader.is_new:
            # A read cannot store the default that it would generate.
            return design.deploy == "random factory" and name == "read_row" and "extra" in reason
        if design.deploy in ("enum member", "subclass"):
            return any(called == "use_new" for called, _ in self._calls)
        # These are stored without names, so the old version cannot keep a new attribute.
        return design.kind in ("NamedTuple", "array Struct") and "cannot be loaded" in reason


def failure_of(design, steps, release, saved=None):
    """Return the error of a comparison, or None."""
    try:
        Comparison(design, release, saved).run(steps + AUDIT)
    except (DifferenceError, NeedlessRejectionError) as error:
        return error
    return None


def report(seed, release):
    """Describe a failing seed, with only the steps needed to reproduce the failure."""
    design, steps = draw(seed)
    kind = type(failure_of(design, steps, release))
    for length in (16, 4, 1):
        for start in reversed(range(0, len(steps), length)):
            fewer = steps[:start] + steps[start + length :]
            if type(failure_of(design, fewer, release)) is kind:
                steps = fewer
    return f"seed {seed}: {design}\n{steps}\n{kind.__name__}: {failure_of(design, steps, release)}"
