"""Detects and undoes a call's changes to class attributes, which would exist in only one process.

An attribute without an annotation is immutable (declarations.py). So a call can only add, rebind or delete an
attribute, or mutate the initial value of a field.
"""

from collections import deque
from copy import copy
from operator import is_
from typing import Any

from redpaxos.classes.cached import watch_cached_properties
from redpaxos.classes.declarations import class_variables, is_internal, is_mutable_data, record_classes
from redpaxos.classes.records import remove_attribute, set_attribute
from redpaxos.classes.tracking import Fingerprint
from redpaxos.classes.values import attributes_of, is_data, is_record, parts_of

_ABSENT = object()


class BodyWatch:
    """Watches the attributes of a class, of its record classes, and of their bases."""

    def __init__(self, kind: type) -> None:
        # The names of the `ClassVar`s of each class, which may change.
        self._exempt: dict[type, set[str]] = {}
        for one in (kind, *record_classes(kind)):
            for base in one.__mro__[:-1]:
                self._exempt.setdefault(base, set()).update(class_variables(one))
        for record in self._exempt.keys() - kind.__mro__:
            watch_cached_properties(record, self._exempt[record])
        self._bodies: list[Body] = []

    def before(self) -> list[Body]:
        """Return the present contents of the classes. The program may have changed them since the last call."""
        if not self._bodies or not all(map(Body.is_current, self._bodies)):
            self._bodies = [Body(kind, exempt) for kind, exempt in self._exempt.items()]
        return self._bodies


class Body:
    """The attributes that one class had before a call."""

    def __init__(self, kind: type, exempt: set[str]) -> None:
        self._kind = kind
        self._exempt = exempt
        self._attributes = vars(kind).copy()
        self._initial_values = {
            name: _InitialValue(value)
            for name, value in self._attributes.items()
            if self._is_watched(name) and is_mutable_data(value, kind)
        }

    def _is_watched(self, name: str) -> bool:
        return name not in self._exempt and not is_internal(name)

    def is_current(self) -> bool:
        """Return whether the class still has exactly these attributes."""
        present = vars(self._kind).copy()
        if present.keys() != self._attributes.keys() or not all(
            map(is_, present.values(), self._attributes.values(), strict=True)
        ):
            return False
        return all(value.fingerprint.matches() for value in self._initial_values.values())

    def undo_changes(self) -> list[str]:
        """Undo the changes that would be lost, and return a reason for each."""
        if self.is_current():
            return []
        mutated = [name for name, value in self._initial_values.items() if not value.fingerprint.matches()]
        for name in mutated:
            self._initial_values[name].restore()
        rebound = [name for name in self._attributes | vars(self._kind).copy() if self._is_rebound(name)]
        for name in rebound:
            if name in self._attributes:
                type.__setattr__(self._kind, name, self._attributes[name])
            else:
                type.__delattr__(self._kind, name)
        return [
            f"the class attribute {self._kind.__name__}.{name} is not stored: change a field of the instance instead, "
            "or annotate the attribute as ClassVar[...] to keep it in one process"
            for name in mutated + rebound
        ]

    def _is_rebound(self, name: str) -> bool:
        former = self._attributes.get(name, _ABSENT)
        present = vars(self._kind).get(name, _ABSENT)
        if present is former or not self._is_watched(name):
            return False
        # A method may create a logger, a client or a compiled pattern on first use.
        had_data = former is not None and is_data(former, self._kind)
        return had_data or is_data(present, self._kind) or callable(present)


class _InitialValue:
    """A mutable value in a class body, with the contents of each of its parts."""

    def __init__(self, value: object) -> None:
        parts = parts_of(value)
        self.fingerprint = Fingerprint(parts)
        self._records = [(part, dict(attributes_of(part))) for part in parts if is_record(part.__class__)]
        self._containers: list[tuple[Any, Any]] = [
            (part, copy(part)) for part in parts if isinstance(part, dict | set | list | deque | bytearray)
        ]

    def restore(self) -> None:
        for record, attributes in self._records:
            for name in attributes_of(record).keys() - attributes.keys():
                remove_attribute(record, name)
            for name, value in attributes.items():
                set_attribute(record, name, value)
        for container, contents in self._containers:
            container.clear()
            refill = container.update if isinstance(container, dict | set) else container.extend
            refill(contents)
