"""Turn the protocol's outcome of a request into a decision or an error."""

import json
import math
from decimal import Decimal, InvalidOperation
from typing import Any, assert_never

from redpaxos.decisions import Decision
from redpaxos.errors import CLOSED, ForgottenError, NotDoneError, OutcomeUnknownError, RejectedError, UndecidedError
from redpaxos.paxos.client.request import ClientRequest
from redpaxos.paxos.messages.decrees import FORGOTTEN_REASON
from redpaxos.paxos.messages.wire import OutcomeKind
from redpaxos.paxos.values import Command, Entry

_INTEGER_DIGITS = 4000


def conclude(request: ClientRequest, timeout: float, *, closed: bool, why: str) -> Decision:
    """Return the decision of a request that has ended or whose time is over, or raise the error. `why` explains a missing answer."""
    outcome = request.outcome
    if outcome is None and request.open_attempts:
        when = "before the client was closed" if closed else f"within {timeout} s"
        raise OutcomeUnknownError(f"no answer {when}: the value may be chosen, now or later; ask again with id {request.id}", request.id)
    if outcome is None:
        raise NotDoneError(CLOSED if closed else f"no proposer accepted the request within {timeout} s: {why}")
    match outcome.kind:
        case OutcomeKind.DONE:
            entry = outcome.entries[0]
            return to_decision(entry, mine=_matches(request.command, entry))
        case OutcomeKind.UNDECIDED:
            raise UndecidedError(outcome.reason)
        case OutcomeKind.REJECTED:
            raise (ForgottenError if outcome.reason == FORGOTTEN_REASON else RejectedError)(outcome.reason)
        case OutcomeKind.NOT_DONE | OutcomeKind.REDIRECT:
            raise NotDoneError(outcome.reason)
        case OutcomeKind.UNKNOWN:
            raise OutcomeUnknownError(outcome.reason, request.id)
        case _:
            assert_never(outcome.kind)


def to_decision(entry: Entry, *, mine: bool) -> Decision:
    """Return an entry in the form that callers get."""
    value = json.loads(entry.value, parse_int=_to_integer, parse_float=_to_float)
    return Decision(value, (entry.ballot.round, entry.ballot.node), entry.slot, entry.revision, entry.id, mine, entry.value)


def _to_integer(digits: str) -> int | Decimal:
    """Return the number. Python refuses to convert very long integers, and one of those must not make the log unreadable."""
    return int(digits) if len(digits) <= _INTEGER_DIGITS else Decimal(digits)


def _to_float(digits: str) -> float | Decimal:
    """Return the number as a float. If it is too large for that, return a Decimal, or infinity if it is too large for both."""
    number = float(digits)
    if math.isfinite(number):
        return number
    try:
        return Decimal(digits)
    except InvalidOperation:
        return number


def _matches(command: Command | None, entry: Entry) -> bool:
    """Return whether the entry is what the command proposed, even if the JSON text is written in another way."""
    if command is None or command.id != entry.id:
        return False
    return command.value == entry.value or _comparable(command.value) == _comparable(entry.value)


def _comparable(text: bytes) -> Any:
    """Parse JSON for a comparison. Numbers stay text, since 1 and true would be equal otherwise."""
    return json.loads(text, parse_int=str.encode, parse_float=str.encode)
