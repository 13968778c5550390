"""Give a released struct further attributes, without changing its fields.

Programs unpack, encode, compare and subclass such a struct, and send its pickles to earlier releases. A new field would
break each of these. *Extras* are kept in a slot that msgspec does not know, because a subclass of a struct with a
`__dict__` cannot have `gc=False`.
"""

from collections import OrderedDict
from collections.abc import Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Self, TypeVar, cast

from msgspec import Struct

_NO_EXTRAS: Mapping[str, Any] = MappingProxyType({})


class _ExtrasSlot:
    """A struct cannot declare a slot itself."""

    __slots__ = ("_redpaxos_extras",)


class Extensible(_ExtrasSlot, Struct, frozen=True):
    """A struct with extras. Pickles and copies keep them. Comparisons and msgspec's functions ignore them."""

    def __reduce__(self) -> tuple[Any, ...]:
        reduced = cast("tuple[Any, ...]", super().__reduce__())
        if not (extras := extras_of(self)):
            return reduced
        # Without __setstate__(), pickle assigns the items of this mapping. It has only attributes, so that a release
        # without extras assigns nothing.
        carrier: OrderedDict[str, Any] = OrderedDict()
        vars(carrier).update(extras)
        return *reduced, (None, carrier)

    def __setstate__(self, state: tuple[None, OrderedDict[str, Any]]) -> None:
        with_extras(self, {**vars(state[1]), **state[1]})

    def __copy__(self) -> Self:
        copied: Self = super().__copy__()  # type: ignore[misc] # msgspec's types omit this method.
        return with_extras(copied, extras_of(self))


if TYPE_CHECKING:
    extra_property = property
else:

    class extra_property(property):  # noqa: N801 - a decorator.
        """A property for an extra. A subclass with a `__dict__` may already use its name for an attribute."""

        def __get__(self, struct: object, owner: type | None = None) -> Any:
            if struct is None:
                return self
            if hasattr(struct, "__dict__") and self.fget.__name__ in struct.__dict__:
                return struct.__dict__[self.fget.__name__]
            return self.fget(struct)

        def __set__(self, struct: object, value: Any) -> None:
            struct.__dict__[self.fget.__name__] = value


S = TypeVar("S", bound=Extensible)

_set_extras = vars(_ExtrasSlot)["_redpaxos_extras"].__set__


def with_extras(struct: S, extras: Mapping[str, Any]) -> S:
    """Set the extras of a new struct, and return it. They must have built-in types, which any release can unpickle."""
    _set_extras(struct, extras)
    return struct


def extras_of(struct: object) -> Mapping[str, Any]:
    """Return the extras of a struct, which are empty if a program has built it."""
    return getattr(struct, "_redpaxos_extras", _NO_EXTRAS)
