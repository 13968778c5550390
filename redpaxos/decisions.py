"""Define the result of a proposal."""

from typing import Any

from msgspec import Struct


class Decision(Struct, frozen=True, omit_defaults=True, repr_omit_defaults=True):
    """A value that was chosen for the log or for a decree.

    Requests with the same `id` count as one, and all get the same result. To get a single winner among many callers of
    decide(), do not pass an id.

    - `json` is the text that was proposed, and `value` is read from it.
    - `ballot` identifies the ballot (round and node) in which the value was proposed.
    - `revision` is its position in the log: 1, 2, 3 and so on.
    - `mine` is whether this request proposed the value. It is always False for a decision that was only read. Test
      `mine` to find the winner, because the decision itself is always truthy.
    - `count` is the size of the batch if this is a batch's first entry, and 0 otherwise. Only that first entry has the
      `id`. `count` is ignored when decisions are compared.

    >>> decision = cluster.decide("primary", {"host": "db-7"})
    >>> decision.value, decision.mine
    ({'host': 'db-7'}, True)
    """

    value: Any
    ballot: tuple[int, str]
    slot: int
    revision: int
    id: str
    mine: bool
    json: bytes
    count: int = 0

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Decision) or type(other) is not type(self):
            return NotImplemented
        return self._compared() == other._compared()

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self._compared())

    def _compared(self) -> tuple[Any, ...]:
        return tuple(getattr(self, name) for name in self.__struct_fields__ if name != "count")
