"""The Decision of an erased entry."""

from typing import TYPE_CHECKING, Any

from redpaxos.decisions import Decision
from redpaxos.errors import ErasedError


class _NoValue:
    """What msgspec's functions find in the field `value` of an erased entry. No encoder accepts it."""

    def __repr__(self) -> str:
        return "<erased>"

    def __reduce__(self) -> str:
        return "NO_VALUE"


NO_VALUE = _NoValue()


class ErasedDecision(Decision, frozen=True):
    """An entry without its value. Its `json` is `<erased>`, which is not JSON.

    It is a subclass, so that `value` remains a plain field of all other decisions.
    """

    if not TYPE_CHECKING:

        @property
        def value(self) -> Any:
            """Raise ErasedError."""
            raise ErasedError(f"the value of revision {self.revision} is erased: test the entry's is_erased first")

    def _compared(self) -> tuple[Any, ...]:
        return self.ballot, self.slot, self.revision, self.id
