"""Distinguishes a memo table from a lost write, when a call only added entries to a dict in the class body.

A method `check(code)` may fill a memo table and return None. That looks just like a method `put(key, value)` whose
write is lost. The two differ once the entry is present, because only `put` writes the entry again. The runner therefore
repeats such a call, with a copy of the dict that records writes.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self


class WriteTrackingDict(dict[Any, Any]):
    """A dict that records an assignment even if the entry already has that value."""

    is_written = False

    def __setitem__(self, key: Any, value: Any) -> None:
        # A memo table that tests `get(key) is None` computes the value None again at each lookup.
        self.is_written |= value is not None
        super().__setitem__(key, value)

    def update(self, *others: Any, **entries: Any) -> None:
        """Assign each entry. The built-in method would bypass `__setitem__`."""
        for key, value in dict(*others, **entries).items():
            self[key] = value

    def __ior__(self, other: Any) -> Self:  # type: ignore[misc]
        self.update(other)
        return self


@contextmanager
def tracking_writes(kind: type, name: str) -> Iterator[WriteTrackingDict]:
    """Temporarily replace a dict in the class body with a copy that records writes."""
    owner = next(base for base in kind.__mro__ if name in vars(base))
    table = vars(owner)[name]
    tracked = WriteTrackingDict(table)
    setattr(owner, name, tracked)
    try:
        yield tracked
    finally:
        setattr(owner, name, table)
