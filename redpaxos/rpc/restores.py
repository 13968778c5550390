"""The client's side of waiting for the restore of a backup (paxos/requests/restore_gate.py)."""

from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.paxos.messages.reads import RESTORING


class RestoringError(NotDoneError, RejectedError):
    """An operation was not executed, because a backup is being restored. A retry succeeds after the restore.

    It is also a RejectedError, which is what programs for 0.8 and earlier catch in this case.
    """


def rejection(reason: str) -> RejectedError:
    """Return the error for an operation that the cluster has rejected for this reason."""
    return RestoringError(reason) if reason.startswith(RESTORING) else RejectedError(reason)
