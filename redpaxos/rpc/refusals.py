"""Turn the reason with which a node refuses a request into a type.

The wire carries a reason as text, which is thus part of the protocol. Only this module reads that text. All other code
decides by the error's type, so it may reword a message. Users catch the public base classes (errors.py).
"""

from redpaxos.errors import ForgottenError, IdCancelledError, IdWaitingError, NotDoneError, RejectedError
from redpaxos.machines.kv.quota import NO_ROOM
from redpaxos.protocol.messages.decrees import FORGOTTEN_REASON
from redpaxos.protocol.messages.reads import RESTORING
from redpaxos.protocol.messages.wire import NO_LOG, NO_QUORUM, OVERLOADED

_TOO_LARGE = "bytes, at most"
_UNKNOWN = "unknown: "


class OverQuotaError(RejectedError):
    """A write exceeds the cluster's quota, or its limit for hidden records."""


class TooLargeError(RejectedError):
    """A write exceeds the nodes' `value_bytes`."""


class UnavailableError(NotDoneError):
    """The cluster cannot take a command now, but may soon."""


class NoQuorumError(UnavailableError):
    """The node has timed out waiting for a quorum."""


class OverloadedError(UnavailableError):
    """A queue of the node is full."""


class ClientClosedError(NotDoneError):
    """The client was closed before it could execute the request."""


_NOT_DONE = {NO_QUORUM: NoQuorumError, NO_LOG: UnavailableError, OVERLOADED: OverloadedError}
_BY_ID_STATUS = {"waiting": IdWaitingError, "cancelled": IdCancelledError}


def not_done_error(reason: str) -> NotDoneError:
    """Return the error for a command that was not done."""
    return _NOT_DONE.get(reason, NotDoneError)(reason)


def rejected_error(reason: str, id_status: str = "") -> RejectedError:
    """Return the error for a rejection. `id_status` is that of a delayed value, if its id is the cause."""
    if id_status in _BY_ID_STATUS:
        return _BY_ID_STATUS[id_status](reason)
    if is_forgotten(reason):
        return ForgottenError(reason)
    if reason.startswith(NO_ROOM):
        return OverQuotaError(reason)
    return TooLargeError(reason) if _TOO_LARGE in reason else RejectedError(reason)


def operation_error(reason: str) -> NotDoneError | RejectedError:
    """Return the error for an operation that the cluster has refused. A retry succeeds once a restore has finished."""
    return NotDoneError(reason) if is_restoring(reason) else rejected_error(reason)


def is_forgotten(reason: str) -> bool:
    """Return whether the reason is that the decree was forgotten."""
    return reason == FORGOTTEN_REASON


def is_restoring(reason: str) -> bool:
    """Return whether the reason is that a backup is being restored (replica/requests/restore_gate.py)."""
    return reason.startswith(RESTORING)


def why_unknown(reason: str) -> str:
    """Return the cause if the reason leaves a delayed proposal's outcome unknown, or else an empty string."""
    return reason.removeprefix(_UNKNOWN) if reason.startswith(_UNKNOWN) else ""


def public_type(error: BaseException | None) -> type:
    """Return an error's class, or the public base class if it is one of this module's."""
    return next(kind for kind in type(error).__mro__ if kind.__module__ != __name__)
