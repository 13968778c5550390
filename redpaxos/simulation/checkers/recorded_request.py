"""Record the requests of clients and their results."""

from msgspec import Struct

from redpaxos.paxos.messages.wire import OutcomeKind
from redpaxos.paxos.values import Entry
from redpaxos.simulation.scenarios.plan import Request


class RecordedRequest(Struct):
    """One request and its result. The outcome is None until the request has ended."""

    client: str
    request: Request
    # Numbers of `World.moment`, for the order of events.
    invoked: int
    responded: int = 0
    outcome: OutcomeKind | None = None
    entries: tuple[Entry, ...] = ()
    # The answer of a state machine.
    body: bytes = b""
    # How many slots of the log were chosen when the request ended.
    chosen_through: int = 0
    # The first revision that did not exist, by the answer to "end".
    end_revision: int = 0
    # The log's last revision, by the answer to an append that met a conflict.
    last_revision: int = 0


class Inconsistency(Struct, frozen=True):
    """What is wrong with the answers of a run; `about` is the wrong answer, if it is a single one."""

    text: str
    about: RecordedRequest | None = None
