"""The debug lines about requests, which nodes and clients write to the logger `redpaxos.requests`.

A line never contains a value, a key or a secret, and its control characters are escaped.
"""

import logging
import re
from typing import assert_never

from redpaxos.protocol.groups import LOG, decree_name
from redpaxos.protocol.messages.wire import Call, CallDeclined, Outcome, OutcomeKind, ResultKind, Results
from redpaxos.protocol.values import Operations
from redpaxos.support.text import printable, shortened

logger = logging.getLogger("redpaxos.requests")

# Every valid id is shorter.
_ID_CHARACTERS = 200
# The reason for rejecting invalid JSON may quote a part of that JSON.
_QUOTATION = re.compile(r"""(unexpected|unknown key) ['"].*""", re.DOTALL)


def log_request(actor: str, group: str, request_id: str, news: str) -> None:
    """Log one step of a request. `actor` is the node or client that logs it."""
    subject = f"request {shortened(request_id, _ID_CHARACTERS)!r}" if request_id else "a request without an id"
    if name := decree_name(group):
        subject += f" for decree {name!r}"
    _log_line(f"{actor}: {subject}: {news}")


def log_operations(prefix: str, message: Call | Results | CallDeclined) -> None:
    """Log a step of operations, such as puts. Each is identified by its session and its number."""
    match message:
        case Call():
            for action in message.actions:
                # Operations without a machine only keep a session alive.
                if isinstance(action, Operations) and action.machine:
                    subject = _operations(action.session, action.number, len(action.bodies))
                    _log_line(f"{prefix}: {subject} on {action.machine!r}: attempt {message.attempt}")
        case Results():
            for result in message.results:
                if result.kind not in (ResultKind.OPENED, ResultKind.ALIVE):
                    subject = _operations(result.session, result.number, len(result.bodies))
                    _log_line(f"{prefix}: {subject}: {result.kind.name.lower()}")
        case CallDeclined():
            _log_line(f"{prefix}: attempt {message.attempt}: not done: {message.reason}")
        case _:
            assert_never(message)


def _operations(session: int, number: int, count: int) -> str:
    return f"operations {session}.{number}-{number + count - 1}" if count > 1 else f"operation {session}.{number}"


def describe_outcome(group: str, outcome: Outcome) -> str:
    """Return what an outcome says about its request, without the values."""
    reason = _without_quotation(outcome.reason)
    match outcome.kind:
        case OutcomeKind.DONE:
            revision = outcome.entries[0].revision if outcome.entries else 0
            return describe_success(group, revision, is_repeat=outcome.is_repeat)
        case OutcomeKind.REJECTED | OutcomeKind.CONFLICT:
            return f"refused: {reason}"
        case OutcomeKind.NOT_DONE:
            return f"not done: {reason}"
        case OutcomeKind.UNKNOWN:
            return f"outcome unknown: {reason}"
        case OutcomeKind.REDIRECT:
            return f"redirected to {outcome.leader or 'the next leader'}: {reason}"
        case OutcomeKind.UNDECIDED:
            return "the decree has no value yet"
        case _:
            assert_never(outcome.kind)


def describe_success(group: str, revision: int, *, is_repeat: bool) -> str:
    """Return the line for a request whose id has an entry, or whose decree has a value."""
    if group != LOG:
        return "the decree is decided"
    return f"repeated: already committed at revision {revision}" if is_repeat else f"committed at revision {revision}"


def _without_quotation(reason: str) -> str:
    """Return the reason for a rejection, cut off where it begins to quote the request."""
    return _QUOTATION.sub(r"\1 text (omitted)", reason)


def describe_rejection(reason: str) -> str:
    """Return the line for a reason on the channel `rejected`."""
    reason = _without_quotation(reason)
    return f"outcome {reason}" if reason.startswith("unknown:") else f"refused: {reason}"


def _log_line(line: str) -> None:
    logger.debug("%s", printable(line), extra={"event": "request"})
