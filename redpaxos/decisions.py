"""Define the result of a proposal."""

from typing import Any

from msgspec import Struct


class Decision(Struct, frozen=True):
    """A value that was chosen for the log or for a decree.

    Requests with the same `id` count as one, and all get the same result. If only one of many callers is to win a decree, each has to call
    decide() without an id.

    >>> decision = cluster.decide("primary", {"host": "db-7"})
    >>> decision.value, decision.mine
    ({'host': 'db-7'}, True)
    """

    value: Any  #: Read from `json`.
    ballot: tuple[int, str]  #: The round and the node of the ballot at which it was proposed.
    slot: int
    revision: int  #: The place in the log's order: 1, 2, 3 and so on.
    id: str
    mine: bool  #: Whether this request proposed the value; always False for what was only read.
    json: bytes  #: The text that was proposed.
