"""Let an object that stands for a method pass for a function, so that mocks and `inspect` treat it as one."""

from collections.abc import Callable
from types import FunctionType
from typing import Any


class LikeFunction:
    """A base for a descriptor that wraps a function, which functools.update_wrapper() has given it.

    A mock with `autospec` asks isinstance() whether a class's attribute is a function. Only then does it bind `self`.
    """

    __wrapped__: Callable[..., Any]

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return FunctionType

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the function, such as `__code__`."""
        return getattr(object.__getattribute__(self, "__wrapped__"), name)
