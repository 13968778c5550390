"""Runs versions of a replicated class from their source, on one stored state."""

import sys
from textwrap import dedent, indent
from types import ModuleType

from msgspec.msgpack import encode

from redpaxos.classes.changes import CallOutcome, Edit
from tests.classes.classes import Host

SOURCE = """
import copy, itertools, logging, re, threading
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, replace
from datetime import date
from enum import Enum
from types import SimpleNamespace
from typing import Annotated, Any, ClassVar, Final, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID, uuid4
from msgspec import Meta, Struct
from redpaxos.machine import read
{types}
class Shop:
{body}
    def do(self, code: str) -> None:
        exec(code, globals() | locals())

    @read
    def show(self, code: str) -> str:
        return repr(eval(code, globals() | locals()))
"""
MODULES = ("deployed_shop", "renamed_shop")


class Deploy(Host):
    """A version of a class with this body, which inherits the state of the version given as `after`."""

    def __init__(self, body, types="", after=None, module=MODULES[0]):
        for name in MODULES:
            sys.modules.pop(name, None)
        sys.modules[module] = ModuleType(module)
        source = SOURCE.format(types=dedent(types), body=indent(dedent(body), "    "))
        exec(source, vars(sys.modules[module]))
        super().__init__(sys.modules[module].Shop, after and after.machine)

    def do(self, *steps):
        for step in steps:
            assert self.call("do", step) is None
        return self

    def rejection(self, step):
        digest = self.machine.digest()
        reason = self.call("do", step).reason
        assert self.machine.digest() == digest
        return reason

    def show(self, code):
        """Return what the running object and a newly loaded one both show."""
        shown = self.read("show", code)
        assert self.runner.field_that_differs() == ""
        assert self.restarted().read("show", code) == shown
        return shown

    def store_plain(self, field, value):
        """Store a field in msgspec's plain encoding, as release 5 did even for records with a hook."""
        edits = encode([Edit(field, [], {b"": encode(value)}, is_replaced=True)])
        self.machine.apply(encode(CallOutcome(self.machine.version, edits, b"")))
        return self
