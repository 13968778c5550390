"""Represents a state machine's exception as the result of the command that raised it.

Replicas compare only the exception's type, because messages contain addresses and other details that differ between
processes. The exception is sent as a rejection reason, which clients show to their callers.
"""

from msgspec import Struct

TEXT_LENGTH = 1000
"""Longer messages are truncated."""

_NAME_LENGTH = 100
_COUNTED_BYTES = 4 * (_NAME_LENGTH + TEXT_LENGTH)
_NODE_FAULTS = (MemoryError, OSError)
# Clients recognize the reason by this prefix, so it must never change.
_REASON = b"the command ran and may have changed state, but the state machine raised "


class Raised(Struct, frozen=True, array_like=True, gc=False):
    """An exception's class name and message."""

    type_name: str
    text: str

    @classmethod
    def of(cls, error: BaseException) -> Raised:
        """Describe any exception, truncated to a bounded size."""
        try:
            text = str(error)
        except BaseException:
            # `__str__` is user code, so even a SystemExit from it must not end the thread.
            text = "(its text cannot be shown)"
        return cls(_cut(type(error).__name__, _NAME_LENGTH), _cut(text, TEXT_LENGTH))

    @classmethod
    def in_reason(cls, reason: bytes) -> Raised | None:
        """Parse the exception from a rejection reason. Return None for any other reason."""
        if not reason.startswith(_REASON):
            return None
        shown = reason.removeprefix(_REASON).decode(errors="replace")
        # Undo the escapes of __str__(). The codec for that reads only Latin-1, so other characters are escaped first.
        unescaped = shown.encode("ascii", "backslashreplace").decode("unicode_escape", "replace")
        type_name, _, text = unescaped.partition(": ")
        return cls(type_name, text)

    @property
    def reason(self) -> bytes:
        """The rejection reason that is sent to the client."""
        return _REASON + str(self).encode()

    def __str__(self) -> str:
        """Return one line, with Python's escapes for backslashes and for characters that would control a terminal."""
        line = f"{self.type_name}: {self.text}" if self.text else self.type_name
        return "".join(repr(character)[1:-1] for character in line)

    def __len__(self) -> int:
        """Return the size of this exception for the limits on result size.

        The size is a constant. Result sizes decide which operations are rejected, so they must be equal on all
        replicas, but the message can differ.
        """
        return _COUNTED_BYTES


def is_fault_of_node(error: BaseException) -> bool:
    """Return whether this is a memory or system error of this node, which other replicas would not raise."""
    if isinstance(error, BaseExceptionGroup):
        return error.subgroup(_NODE_FAULTS) is not None
    return isinstance(error, _NODE_FAULTS)


def _cut(text: str, length: int) -> str:
    """Truncate a string to `length` characters, all of which are encodable as UTF-8."""
    # One extra character shows whether the text is too long. Unpaired surrogates are invalid in UTF-8, so escape them.
    text = text[: length + 1].encode(errors="backslashreplace").decode()
    return text if len(text) <= length else f"{text[: length - 3]}..."
