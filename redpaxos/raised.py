"""Make the caller's copy of an exception that a method of a replicated class has raised.

The copy is an instance of two classes: the exception's own, and the error of redpaxos that says whether the call ran.
It has the text, the `args` and the attributes of the original (paxos/machines/classes/exceptions.py). No module is
imported for it, and no constructor is called.
"""

import builtins
import sys
from contextlib import suppress
from functools import cache
from typing import Any

from redpaxos.errors import RedpaxosError
from redpaxos.paxos.machines.classes.exceptions import ARGUMENTS, Details, attribute_of
from redpaxos.paxos.machines.raised import Raised

# These would end a loop or a generator of the caller in silence, or tell another outcome than the call had.
_NEVER_MATCHED = (RedpaxosError, StopIteration, StopAsyncIteration)

# A copy keeps these two in its `__dict__`: its text, and the names of the attributes that did not arrive.
_TEXT = "_redpaxos_text"
_LOST = "_redpaxos_lost"
# A copy also keeps the error of redpaxos alone, which is what pickle gives to another process.
_PLAIN = "_redpaxos_plain"


def also(kind: type[Exception], error: RedpaxosError) -> RedpaxosError:
    """Return an error of redpaxos as one that `except kind` catches too."""
    both = _joined(kind, error, str(error), [])
    return error if both is None else both


def copy_of(raised: Raised, details: Details | None, error: RedpaxosError, replicated: type) -> RedpaxosError:
    """Return the exception of a method of the class `replicated`, as one that is also the `error` of redpaxos.

    Return `error` alone if this process knows no class of the exception. Nodes of release 4 send no details.
    """
    # Every copy takes over the error's attributes, so these two always arrive.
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
    # The member gets its own error of redpaxos: like the group's, but with a message that names the member.
    error = type(group_error).__new__(type(group_error))
    error.args = (f"{group_error}, with {details.raised}", *group_error.args[1:])
    return copy_of(details.raised, details, error, replicated)


def _known_classes(raised: Raised, details: Details | None, replicated: type) -> list[type[Exception]]:
    """Return the classes that this process has for an exception, the best first.

    The best has the same module and name. Next is one of that name near the replicated class, whose module may have
    another name on the nodes. The bases come last.
    """
    classes = [_loaded(module, name) for module, name in details.classes] if details else []
    bases = replicated.__mro__
    places = (*bases, *(sys.modules.get(base.__module__) for base in bases), builtins)
    namesakes = [getattr(place, "__dict__", {}).get(raised.type_name) for place in places]
    found = [kind for kind in (*classes[:1], *namesakes, *classes[1:]) if isinstance(kind, type)]
    # A copy is an Exception anyway. It must not be a KeyboardInterrupt or SystemExit, which would end the caller.
    exceptions = [kind for kind in found if issubclass(kind, Exception) and kind is not Exception]
    return [kind for kind in exceptions if not issubclass(kind, _NEVER_MATCHED)]


def _loaded(module: str, qualified_name: str) -> object:
    """Return what a module has under this name, or None if the module is not imported or lacks it."""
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
    """Return an instance without calling its constructor. A group and an OSError need room for fields of their own."""
    if issubclass(joined, BaseExceptionGroup):
        # The text of a group is its message, and the number of its members in brackets.
        return BaseExceptionGroup.__new__(joined, text.rpartition(" (")[0], members)
    builtin: Any = OSError if issubclass(joined, OSError) else Exception
    instance = builtin.__new__(joined)
    instance.args = (text,)
    return instance


def _fill(copy: RedpaxosError, kind: type, details: Details) -> None:
    """Give a copy the `args` and attributes of the original, and note those that did not arrive."""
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
    # These never count as lost: the error of redpaxos always has `type_name` and `text`, and Python reads the notes.
    vars(copy)[_LOST] = lost - {"type_name", "text", "__notes__"}


class _Copy(Exception):  # noqa: N818 - it is never raised under this name.
    """The first base of every copy, whose methods therefore replace those of the exception's own class."""

    def __getattribute__(self, name: str) -> Any:
        # A default in the class must not pass for a value that did not arrive.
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
    """Return a class that inherits from an error of redpaxos and from a program's exception, whose name it takes."""
    members = {
        "__module__": theirs.__module__,
        # A frozen dataclass would refuse its attributes.
        "__setattr__": BaseException.__setattr__,
    }
    return type(theirs.__name__, (_Copy, ours, theirs), members)
