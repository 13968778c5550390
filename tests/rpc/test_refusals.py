"""The reasons that nodes of 0.15 and later send have types."""

import pytest

from redpaxos.errors import ForgottenError, IdCancelledError, IdWaitingError, NotDoneError, RejectedError
from redpaxos.protocol.messages.decrees import FORGOTTEN_REASON
from redpaxos.protocol.messages.reads import RESTORING
from redpaxos.protocol.messages.wire import DISK_FULL, NO_LOG, NO_QUORUM, OVERLOADED
from redpaxos.rpc import refusals


@pytest.mark.parametrize(
    ("reason", "kind"),
    [
        (NO_QUORUM, refusals.NoQuorumError),
        (NO_LOG, refusals.UnavailableError),
        (OVERLOADED, refusals.OverloadedError),
        (DISK_FULL, NotDoneError),
    ],
)
def test_a_command_that_was_not_done_has_the_type_of_its_reason(reason, kind):
    error = refusals.not_done_error(reason)
    assert (type(error), refusals.public_type(error), str(error)) == (kind, NotDoneError, reason)


@pytest.mark.parametrize(
    ("reason", "kind", "public"),
    [
        (
            "the write would grow the state beyond the cluster's quota of 9 bytes",
            refusals.OverQuotaError,
            RejectedError,
        ),
        ("the value has 11 bytes, at most 10 are allowed", refusals.TooLargeError, RejectedError),
        ("the operation has 11 bytes, at most 10 are allowed", refusals.TooLargeError, RejectedError),
        (FORGOTTEN_REASON, ForgottenError, ForgottenError),
        (RESTORING, NotDoneError, NotDoneError),
        ("not a command", RejectedError, RejectedError),
    ],
)
def test_a_refused_operation_has_the_type_of_its_reason(reason, kind, public):
    error = refusals.operation_error(reason)
    assert (type(error), refusals.public_type(error), str(error)) == (kind, public, reason)


@pytest.mark.parametrize(("status", "kind"), [("waiting", IdWaitingError), ("cancelled", IdCancelledError)])
def test_the_status_of_an_id_counts_whatever_the_reason_quotes(status, kind):
    assert type(refusals.rejected_error("the id 'bytes, at most' is in use", status)) is kind
