"""Convert an exception to an error reply. The error's first word gives the outcome of the command."""

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.protocol.messages.reads import RESTORING
from redpaxos.rpc.refusals import OverQuotaError

_SHOWN_BYTES = 100


class RefusalError(RejectedError):
    """The gateway rejects a command. `code` is the error's first word, by which client libraries recognize it."""

    def __init__(self, text: str, code: str = "ERR") -> None:
        super().__init__(text)
        self.code = code


def error_reply(error: RedpaxosError, *, awaits_restore: bool = False) -> bytes:
    """Return the reply for an error. With `awaits_restore`, a timeout names the restore as its cause."""
    text = " ".join(str(error).split())  # A line break would terminate the reply.
    if awaits_restore and isinstance(error, NotDoneError | OutcomeUnknownError) and RESTORING not in text:
        text += f" ({RESTORING})"
    return f"-{_code_of(error)} {text}\r\n".encode(errors="replace")


def outcome_of(error: RedpaxosError) -> str:
    """Return the metrics label for an error's outcome."""
    return {"TRYAGAIN": "not_done", "UNKNOWN": "unknown"}.get(_code_of(error), "rejected")


def shown(word: bytes) -> str:
    """Quote and truncate a client's argument for an error message."""
    return ascii(word[:_SHOWN_BYTES].decode(errors="replace"))


def _code_of(error: RedpaxosError) -> str:
    match error:
        case RefusalError():
            return error.code
        case OutcomeUnknownError():
            return "UNKNOWN"
        case NotDoneError():
            return "TRYAGAIN"
        case _:
            return "OOM" if isinstance(error, OverQuotaError) else "ERR"
