"""Define the result of a proposal."""

from typing import Any

from msgspec import Struct


class Decision(Struct, frozen=True):
    """A value that was chosen for the log or for a decree.

    Requests with the same `id` count as one, and all get the same result. If only one of many callers is to win a
    decree, each must call decide() without an id.

    - `json` is the text that was proposed, and `value` is read from it.
    - `ballot` is the round and the node of the ballot at which it was proposed.
    - `revision` is its place in the log's order: 1, 2, 3 and so on.
    - `mine` is whether this request proposed the value; always False for what was only read. Test it to find the
      winner: the decision itself is always true.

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
