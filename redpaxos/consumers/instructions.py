"""Find a handler's *instruction*, Retry or GiveUp, in what it has raised. That may be a group, as from a TaskGroup."""

from redpaxos.errors import GiveUp, RejectedError, Retry

_UNCOUNTED_SECONDS = 0.5  # The shortest pause after a call that uses no attempt.


def causes_of(error: BaseException) -> list[BaseException]:
    """Return the exceptions in a group, or else the error itself. The first is a GiveUp if there is one."""
    if not isinstance(error, BaseExceptionGroup):
        return [error]
    causes = [cause for each in error.exceptions for cause in causes_of(each)]
    return sorted(causes, key=lambda each: not isinstance(each, GiveUp))


def gives_up(error: BaseException) -> bool:
    """Return whether the handler must not be called again."""
    return isinstance(causes_of(error)[0], GiveUp)


def retry_in(error: BaseException) -> Retry | None:
    """Return the pause that the handler asks for, if any. A group gets its longest, and counts if any cause does."""
    causes = causes_of(error)
    retries = [each for each in causes if isinstance(each, Retry)]
    if not retries or gives_up(error):
        return None
    try:  # A subclass may have replaced the attributes.
        seconds = max(Retry(after=each.after).after for each in retries)
    except RejectedError:
        return None
    counts = len(retries) < len(causes) or any(each.counts for each in retries)
    return Retry(after=seconds if counts else max(seconds, _UNCOUNTED_SECONDS), counts=counts)


def is_only_retry(error: BaseException | None) -> bool:
    """Return whether the handler has only asked for a pause, which is no error."""
    return error is not None and all(isinstance(each, Retry) for each in causes_of(error))


def is_instruction(error: BaseException) -> bool:
    """Return whether the handler has only said what should happen to its entry."""
    return all(isinstance(each, Retry | GiveUp) for each in causes_of(error))
