"""The client's side of waiting for the restore of a backup (paxos/requests/restore_gate.py)."""

from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.paxos.messages.reads import RESTORING


def rejection(reason: str) -> NotDoneError | RejectedError:
    """Return the error for an operation that the cluster has refused. A retry succeeds once a restore has finished."""
    return NotDoneError(reason) if reason.startswith(RESTORING) else RejectedError(reason)
