"""Record the requests of clients and their results."""

from msgspec import Struct

from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.values import Entry
from redpaxos.simulation.scenarios.plan import Request


class RecordedRequest(Struct):
    """One request and its result. The outcome is None while the request is in flight."""

    client: str
    request: Request
    # Logical timestamps from `World.moment`.
    invoked: int
    responded: int = 0
    outcome: OutcomeKind | None = None
    entries: tuple[Entry, ...] = ()
    # The result from a state machine.
    body: bytes = b""
    # How many slots of the log were chosen when the request ended.
    chosen_through: int = 0
    # For "end" and a selection: the first revision that did not exist yet.
    end_revision: int = 0
    # For an append that failed with a conflict: the log's last revision.
    last_revision: int = 0


class Inconsistency(Struct, frozen=True):
    """An inconsistency in the responses of a run. `about` is the offending request, if there is a single one."""

    text: str
    about: RecordedRequest | None = None
