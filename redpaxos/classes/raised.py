"""Reconstruct, in the caller's process, an exception that a method of a replicated class raised.

The copy is an instance of two classes: the exception's own class, and the redpaxos error that says whether the call
ran. The copy has the message, the `args` and the attributes of the original (redpaxos/classes/exceptions.py).
Building the copy imports no module and calls no constructor.
"""

import builtins
import sys
from contextlib import suppress
from functools import cache
from typing import Any

from redpaxos.classes.exceptions import ARGUMENTS, Details, attribute_of
from redpaxos.errors import RedpaxosError
from redpaxos.machines.raised import Raised

# These would silently end the caller's loop or generator, or misreport the outcome of the call.
_NEVER_MATCHED = (RedpaxosError, StopIteration, StopAsyncIteration)

# A copy keeps these two in its `__dict__`: its text, and the names of the attributes that did not arrive.
_TEXT = "_redpaxos_text"
_LOST = "_redpaxos_lost"
# A copy also keeps the plain redpaxos error, which is pickled in its place.
_PLAIN = "_redpaxos_plain"


def also(kind: type[Exception], error: RedpaxosError) -> RedpaxosError:
    """Return a copy of a redpaxos error that is also an instance of `kind`, so that `except kind` catches it."""
    both = _joined(kind, error, str(error), [])
    return error if both is None else both


def copy_of(raised: Raised, details: Details | None, error: RedpaxosError, replicated: type) -> RedpaxosError:
    """Reconstruct an exception that a method of `replicated` raised.

    The result is an instance of both the exception's class and the class of `error`.

    Return just `error` if this process has none of the exception's classes. `details` is None if the replicas ran
    the call on an old state (stored.py).
    """
    # Every copy inherits the error's attributes, so these two are always present.
    vars(error).update(type_name=raised.type_name, text=raised.text)
    members = [_member(member, error, replicated) for member in details.members] if details else []
    for kind in _known_classes(raised, details, replicated):
        copy = _joined(kind, error, raised.text, members)
        if copy is None:
            continue
        if details is not None:
            _fill(copy, kind, details)
        # The copy has the original's text, so a note in the traceback says whether the call ran.
        BaseException.add_note(copy, str(error))
        return copy
    return error


def _member(details: Details, group_error: RedpaxosError, replicated: type) -> RedpaxosError:
    """Return the copy of one member of an exception group."""
    # The member gets its own redpaxos error, like the group's but with a message that names the member.
    error = type(group_error).__new__(type(group_error))
    error.args = (f"{group_error}, with {details.raised}", *group_error.args[1:])
    return copy_of(details.raised, details, error, replicated)


def _known_classes(raised: Raised, details: Details | None, replicated: type) -> list[type[Exception]]:
    """Return the candidate classes for an exception in this process, best match first.

    The best match has the same module and name. Next is a class of the same name in the replicated class or in its
    module, because that module may have another name on the nodes. The exception's base classes come last.
    """
    classes = [_loaded(module, name) for module, name in details.classes] if details else []
    bases = replicated.__mro__
    places = (*bases, *(sys.modules.get(base.__module__) for base in bases), builtins)
    same_named = [getattr(place, "__dict__", {}).get(raised.type_name) for place in places]
    found = [kind for kind in (*classes[:1], *same_named, *classes[1:]) if isinstance(kind, type)]
    # A copy is an Exception anyway. It must not be a KeyboardInterrupt or SystemExit, which would end the caller.
    exceptions = [kind for kind in found if issubclass(kind, Exception) and kind is not Exception]
    return [kind for kind in exceptions if not issubclass(kind, _NEVER_MATCHED)]


def _loaded(module: str, qualified_name: str) -> object:
    """Look up a name in a module. Return None if the module is not imported or lacks the name."""
    found: object = sys.modules.get(module)
    for name in qualified_name.split("."):
        found = getattr(found, "__dict__", {}).get(name)
    return found


def _joined(kind: type, error: RedpaxosError, text: str, members: list[RedpaxosError]) -> RedpaxosError | None:
    """Return an instance of both `kind` and the error's class, or None if Python cannot make one."""
    ours: type = type(error)
    try:
        both: RedpaxosError = _new(_subclass(ours, kind), text, members)
    except Exception:  # A program's class may refuse subclasses in any way, and a group needs members.
        return None
    vars(both).update(vars(error), **{_TEXT: text, _PLAIN: error})
    return both


def _new(joined: Any, text: str, members: list[RedpaxosError]) -> Any:
    """Create an instance without calling its constructor. Groups and OSError need their own `__new__`."""
    if issubclass(joined, BaseExceptionGroup):
        # The text of a group is its message, and the number of its members in brackets.
        return BaseExceptionGroup.__new__(joined, text.rpartition(" (")[0], members)
    builtin: Any = OSError if issubclass(joined, OSError) else Exception
    instance = builtin.__new__(joined)
    instance.args = (text,)
    return instance


def _fill(copy: RedpaxosError, kind: type, details: Details) -> None:
    """Copy the original's `args` and attributes, and record the attributes that were lost in transit."""
    if details.arguments is not None:
        copy.args = ARGUMENTS.decode(details.arguments)
    lost = set(details.attributes)
    for name, encoded in details.attributes.items():
        if encoded is None:
            continue
        # This version of the class may have another type for the attribute, or none that can be set.
        with suppress(Exception):
            setattr(copy, name, attribute_of(kind, name).decode(encoded))
            lost.remove(name)
    # These never count as lost: the redpaxos error always has `type_name` and `text`, and Python reads the notes.
    vars(copy)[_LOST] = lost - {"type_name", "text", "__notes__"}


class _Copy(Exception):  # noqa: N818 - it is never raised under this name.
    """The first base class of every copy. Its methods therefore override those of the exception's own class."""

    def __getattribute__(self, name: str) -> Any:
        # A class-level default must not be mistaken for a value that was lost in transit.
        if name in super().__getattribute__("__dict__").get(_LOST, ()):
            raise AttributeError(name)
        return super().__getattribute__(name)

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(
            f"this {type(self).__name__} was raised on a node, and arrived without an attribute {name!r}: "
            "its type_name and text always arrive, and other attributes if they could be arguments of a method"
        )

    def __str__(self) -> str:
        return str(vars(self)[_TEXT])

    def __repr__(self) -> str:
        return f"{type(self).__name__}({str(self)!r})"

    def __reduce__(self) -> Any:
        # Pickle cannot find the joined class by its name.
        return vars(self)[_PLAIN].__reduce__()


@cache
def _subclass(ours: type, theirs: type) -> Any:
    """Return a subclass of both a redpaxos error and a user's exception, named after the user's exception."""
    members = {
        "__module__": theirs.__module__,
        # A frozen dataclass would refuse its attributes.
        "__setattr__": BaseException.__setattr__,
    }
    return type(theirs.__name__, (_Copy, ours, theirs), members)
