"""A change to a row's private attribute is rejected if its type is a standard one that cannot be stored."""

from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path
from queue import Queue
from threading import Event

import pytest

from tests.classes.classes import Host


@pytest.mark.parametrize(
    ("make", "change"),
    [
        (Path, lambda path: path / "a"),
        (lambda: ip_address(1), lambda address: address + 1),
        (lambda: range(3), lambda numbers: numbers[1:]),
        (ValueError, lambda _: ValueError("late")),
        (Queue, lambda queue: queue.put(1) or queue),
        (Event, lambda event: event.set() or event),
    ],
)
def test_the_attribute_may_exist_but_not_change(make, change):
    @dataclass
    class Row:
        def __post_init__(self):
            self._held = make()

        def change(self):
            self._held = change(self._held)

    class Rows:
        row: Row | None = None

        def add(self) -> None:
            self.row = Row()

        def change(self) -> None:
            self.row.change()

    host = Host(Rows)
    assert host.call("add") is None
    assert "'_held'" in host.call("change").reason
