"""Keep an iteration from ending in silence after an exception.

An exception that passes through `next()`, such as Ctrl-C or a time limit, ends a generator. Each later `next()` then
says that there are no more items, so a watch would seem to have missed nothing. The iteration cannot just go on either,
because the exception may have come while an item was on its way to the caller.
"""

from collections.abc import Callable, Generator, Iterator
from functools import wraps
from types import GeneratorType
from typing import Any, ParamSpec, TypeVar, cast

from redpaxos.errors import RejectedError

P = ParamSpec("P")
T = TypeVar("T")


def never_ends_silently(generate: Callable[P, Iterator[T]]) -> Callable[P, Iterator[T]]:
    """Let the generators of this function raise RejectedError at each `next()` after an exception has ended them."""

    @wraps(generate)
    def iterate(*args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        return _Iteration(cast(Generator[T, None, None], generate(*args, **kwargs)))

    return iterate


class _Iteration(Generator[T, None, None]):
    """A generator that remembers the exception that has ended it."""

    def __init__(self, items: Generator[T, None, None]) -> None:
        self._items = items
        self._ended_by = ""  # Only the exception's name, because its traceback would keep the caller's frames alive.

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Pass inspect.isgenerator(), by which frameworks recognise a stream."""
        return GeneratorType

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the generator, such as `gi_frame`."""
        return getattr(object.__getattribute__(self, "_items"), name)

    def __next__(self) -> T:
        try:
            return next(self._items)
        except StopIteration:
            if not self._ended_by:
                raise
        except BaseException as error:
            self._ended_by = type(error).__name__
            raise
        raise RejectedError(f"{self._ended_by} has ended this iteration before its last item: begin a new one")

    def send(self, value: None) -> T:
        """Return the next item."""
        return next(self)

    def throw(self, *error: Any) -> T:
        """End the iteration on purpose, and raise the exception. close() calls this."""
        self._ended_by = ""
        return self._items.throw(*error)
