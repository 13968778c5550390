"""Preserves a record's undeclared attributes when a call copies the record.

Another version of the class may have stored attributes that this version does not declare (records.py). The result of
`replace(row)` keeps them, but the result of `Row(...)` must not inherit them. The two results are indistinguishable
afterwards, so each copy is reported when it is made (copy_hooks.py).
"""

from collections.abc import Callable, Iterable

from redpaxos.classes.copy_hooks import ON_COPY, rebind_replace_in_methods
from redpaxos.classes.records import Mismatch, Unknown


class CopyWatch:
    """Propagates a record's undeclared attributes to each copy that a method of the class `kind` makes."""

    def __init__(self, kind: type, unknown: Unknown) -> None:
        self._kind = kind
        self._unknown = unknown
        self._has_run = False
        # The ids of the last call's copies, and of their originals.
        self._copies: set[int] = set()
        self._originals: set[int] = set()

    def run(self, method: Callable[[], object]) -> object:
        """Call a method, and follow the copies that it makes."""
        if not self._has_run:
            self._has_run = True
            rebind_replace_in_methods(self._kind)
        token = ON_COPY.set(self._inherit)
        try:
            return method()
        finally:
            ON_COPY.reset(token)

    def _inherit(self, original: object, copy: object) -> None:
        mismatch = self._unknown.get(id(original))
        if mismatch and mismatch.undeclared and type(copy) is type(original):
            self._unknown.setdefault(id(copy), Mismatch(copy, mismatch.undeclared, []))
            self._copies.add(id(copy))
            self._originals.add(id(original))

    def forget_unstored(self, before: Iterable[int], after: Iterable[int]) -> None:
        """Forget the undeclared attributes of the copies and originals that are not in the state.

        `before` and `after` hold object ids from the start and the end of the call. They cover only the parts of the
        state that the call used.
        """
        for number in (self._copies | self._originals.intersection(before)).difference(after):
            self._unknown.pop(number, None)
        self._copies.clear()
        self._originals.clear()
