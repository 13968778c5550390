"""Make a method descriptor look like a function to mocks and to `inspect`."""

from collections.abc import Callable
from types import FunctionType
from typing import Any


class LikeFunction:
    """Base class for descriptors that wrap a function with functools.update_wrapper().

    A mock with `autospec` binds `self` only if isinstance() says that the class attribute is a function.
    """

    __wrapped__: Callable[..., Any]

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return FunctionType

    def __getattr__(self, name: str) -> Any:
        """Return an attribute of the function, such as `__code__`."""
        return getattr(object.__getattribute__(self, "__wrapped__"), name)
