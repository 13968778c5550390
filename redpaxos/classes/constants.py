"""Decides which `Final` and upper-case fields take their value from the code, and which from the stored state."""

from typing import Annotated, Any, Final, get_args, get_origin

from redpaxos.classes.body import field_hints
from redpaxos.classes.bytecode import assigned_names, code_of_call, written_names
from redpaxos.classes.literals import is_literal
from redpaxos.classes.lookups import Lookups
from redpaxos.classes.values import is_mutable, parts_of

# `Annotated[str, "stored"]` needs no import from this package.
_STORED = "stored"


class Constants:
    """The fields that are `Final` or upper-case, are not annotated as stored, and are never assigned by a method."""

    def __init__(self, instance: object) -> None:
        kind: type = type(instance)
        hints = field_hints(kind)
        final = {name for name, hint in hints.items() if get_origin(hint) is Final}
        named = {name for name, hint in hints.items() if (name in final or name.isupper()) and not _is_stored(hint)}
        methods = [method for method in dir(kind) if named and not method.startswith("_")]
        named = named.difference(*(assigned_names(kind, method) for method in methods))
        values = {name: getattr(instance, name) for name in named}
        mutable = {name for name in named if any(is_mutable(part.__class__) for part in parts_of(values[name]))}
        # These take their value from the code until a call mutates them: `rows: Final[dict] = {}` turns out to be
        # state. A value set by `__init__` is state. So is a computed value, such as a random salt, which would differ
        # in the next process.
        self.presumed = {name for name in named if getattr(kind, name, ...) == values[name] and is_literal(kind, name)}
        # These always take their value from the code, regardless of what is stored.
        self.certain = (self.presumed & final) - mutable
        # These look like constants, although a stored value overrides the code.
        self.overridable = named - self.certain - _mutated(kind, methods, {name: values[name] for name in mutable})


def describe_override(name: str) -> str:
    """Return the warning about a constant whose stored value differs from the code. The values may be secrets."""
    return (
        f"the Final or upper-case field {name!r} keeps its stored value, which differs from the value in the code: "
        f'annotate it as ClassVar[...] to follow the code, or as Annotated[..., "{_STORED}"] to keep the stored value '
        "without this warning"
    )


def describe_replacement(name: str) -> str:
    """Return the warning about a constant whose value in the code replaces a different stored value."""
    return (
        f"the Final field {name!r} has the value in the code, which replaces a different stored value: annotate it as "
        f'Annotated[..., "{_STORED}"] to get the stored value back, or as ClassVar[...] to follow the code without '
        "this warning"
    )


def _is_stored(hint: Any) -> bool:
    """Return whether an annotation asks for the field to be stored."""
    if get_origin(hint) is Final:
        return _is_stored(get_args(hint)[0])
    return get_origin(hint) is Annotated and _STORED in hint.__metadata__


def _mutated(kind: type, methods: list[str], values: dict[str, object]) -> set[str]:
    """Return the names of the mutable values that the methods evidently use as state."""
    if not values:
        return set()
    codes = list({code for method in methods for code in code_of_call([kind], method)})
    written = {name for code in codes for name in written_names(code)}
    lookups = Lookups(codes, kind)
    # A collection that starts empty may be filled by a function, such as `heappush`.
    return {
        name for name, value in values.items() if name in written or (not value and lookups.may_change(name, value))
    }
