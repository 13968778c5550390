"""A sample replicated class, and a way to call it."""

import threading  # noqa: F401 - the code that tests pass to Shop uses it.
from collections import defaultdict  # noqa: F401
from dataclasses import dataclass, field
from datetime import date
from functools import cached_property
from typing import Any, ClassVar

import msgspec
from msgspec import Struct

from redpaxos.classes.replicated import Answer, methods_of, read


@dataclass
class Order:
    tags: set[str] = field(default_factory=set)
    day: date = date(2020, 1, 1)

    @cached_property
    def year(self):
        return self.day.year


class Label(Struct, frozen=True):
    words: frozenset[str]


class Shop:
    LIMIT = 3
    kind: ClassVar[str] = "shop"
    orders: dict[str, Order] = {}  # noqa: RUF012
    rate: float = 0
    anything: Any = None

    def add(self, name: str, /, *tags: str, rate: float = 1, **more: int) -> Order:
        self.rate = int(rate) + sum(more.values())
        self.orders.setdefault(name, Order()).tags.update(tags)
        return self.orders[name]

    def label(self, name: str) -> tuple[Label, dict[str, Any]]:
        return Label(frozenset(self.orders[name].tags)), {"tags": self.orders[name].tags}

    def spoil(self, how: str) -> None:
        exec(how)

    @read
    def names(self, how: str = "") -> list[str]:
        exec(how)
        return list(self.orders)


def run(machine, name, *args, **kwargs):
    method = methods_of(Shop)[name]
    encoded = (machine.query if method.is_read else machine.execute)(method.encode(*args, **kwargs))
    answer = msgspec.msgpack.decode(encoded, type=Answer)
    return method.result.decode(answer) if isinstance(answer, bytes) else answer
