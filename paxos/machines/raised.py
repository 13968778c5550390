"""An exception of a state machine, as the result of the command that raised it.

Replicas compare only its type, because texts hold addresses and other things that differ between processes. It travels
as the reason of a rejection, which clients of every release show to their callers.
"""

from msgspec import Struct

TEXT_LENGTH = 1000
"""A longer text is cut."""

_NAME_LENGTH = 100
_COUNTED_BYTES = 4 * (_NAME_LENGTH + TEXT_LENGTH)
_NODE_FAULTS = (MemoryError, OSError)
# Clients recognize the reason by this beginning, so it never changes.
_REASON = b"the command ran and may have changed state, but the state machine raised "


class Raised(Struct, frozen=True, array_like=True, gc=False):
    """The name of an exception's class, and its text."""

    type_name: str
    text: str

    @classmethod
    def of(cls, error: BaseException) -> "Raised":
        """Describe any exception, in a bounded size."""
        try:
            text = str(error)
        except BaseException:
            # `__str__` is a user's code, so even its SystemExit must not end the thread.
            text = "(its text cannot be shown)"
        return cls(_cut(type(error).__name__, _NAME_LENGTH), _cut(text, TEXT_LENGTH))

    @classmethod
    def in_reason(cls, reason: bytes) -> "Raised | None":
        """Return the exception that the reason of a rejection tells of, or None if it is another reason."""
        if not reason.startswith(_REASON):
            return None
        shown = reason.removeprefix(_REASON).decode(errors="replace")
        # Undo the escapes of __str__(). The codec for that reads only Latin-1, so other characters are escaped first.
        unescaped = shown.encode("ascii", "backslashreplace").decode("unicode_escape", "replace")
        type_name, _, text = unescaped.partition(": ")
        return cls(type_name, text)

    @property
    def reason(self) -> bytes:
        """What the command's client is told."""
        return _REASON + str(self).encode()

    def __str__(self) -> str:
        """Return one line, with Python's escapes for backslashes and for characters that would control a terminal."""
        line = f"{self.type_name}: {self.text}" if self.text else self.type_name
        return "".join(repr(character)[1:-1] for character in line)

    def __len__(self) -> int:
        """Return the size as a result. It ignores the text, because sizes decide which operations a replica refuses."""
        return _COUNTED_BYTES


def is_fault_of_node(error: BaseException) -> bool:
    """Return whether this exception tells of the node's memory or system, so that other replicas would not raise it."""
    if isinstance(error, BaseExceptionGroup):
        return error.subgroup(_NODE_FAULTS) is not None
    return isinstance(error, _NODE_FAULTS)


def _cut(text: str, length: int) -> str:
    """Return at most so many characters, all of which UTF-8 can encode."""
    # One more character shows whether the text is too long. UTF-8 cannot encode a lone surrogate, which is escaped.
    text = text[: length + 1].encode(errors="backslashreplace").decode()
    return text if len(text) <= length else f"{text[: length - 3]}..."
