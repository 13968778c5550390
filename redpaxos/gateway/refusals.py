"""Turn an exception into the error that a client gets. The error's first word says what became of the command."""

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError

_SHOWN_BYTES = 100


class RefusalError(RejectedError):
    """The gateway does not carry out a command. `code` is the first word of the error, by which libraries know it."""

    def __init__(self, text: str, code: str = "ERR") -> None:
        super().__init__(text)
        self.code = code


def error_reply(error: RedpaxosError) -> bytes:
    """Return the reply for an error."""
    text = " ".join(str(error).split())  # A line end would end the reply.
    return f"-{_code_of(error)} {text}\r\n".encode(errors="replace")


def outcome_of(error: RedpaxosError) -> str:
    """Return the name of an error's outcome, as the metrics have it."""
    return {"TRYAGAIN": "not_done", "UNKNOWN": "unknown"}.get(_code_of(error), "rejected")


def is_over_quota(error: RedpaxosError) -> bool:
    """Return whether the cluster has rejected a write because its quota is used up."""
    # The store has no other sign than these words, which never change, because all replicas must answer alike.
    return isinstance(error, RejectedError) and "beyond the cluster's quota" in str(error)


def shown(word: bytes) -> str:
    """Return a client's word in quotes, shortened for an error."""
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
            return "OOM" if is_over_quota(error) else "ERR"
