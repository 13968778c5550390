"""Count the messages that an event loop rejects, and log once per sender and kind."""

from collections import Counter, defaultdict
from collections.abc import Callable

# Anyone may publish under any name, so each kind is logged for at most this many senders.
_SENDER_COUNT = 1000
_LENGTH = 2000
"""The maximum length of a warning, and of a remembered sender name. A channel name can be megabytes long."""


class Rejections:
    """Tracks one event loop's rejected messages. All bad frames from a sender are counted, but only one is logged."""

    def __init__(self, loop_name: str, warn: Callable[[str, str], None]) -> None:
        self._loop_name = loop_name
        self._warn = warn
        # How many messages were rejected, by kind.
        self.refused: Counter[str] = Counter()
        # The senders about which a warning was logged, by kind.
        self._warned_about: defaultdict[str, set[str]] = defaultdict(set)

    def refuse(self, kind: str, sender: str, reason: str, *, quietly: bool = False) -> None:
        """Count a rejected message, and log it once per sender and kind.

        With `quietly`, the message is counted but not logged. Use that for transient causes.
        """
        self.refused[kind] += 1
        if not quietly:
            self.warn_once(kind, sender, f"refused: {reason}")

    def warn_once(self, kind: str, sender: str, warning: str) -> None:
        """Log a warning about a sender, once per kind."""
        senders = self._warned_about[kind]
        sender = sender[:_LENGTH]
        if sender in senders or len(senders) >= _SENDER_COUNT:
            return
        senders.add(sender)
        if len(warning) > _LENGTH:
            warning = warning[:_LENGTH] + "…"
        self._warn("refused", _printable(f"{self._loop_name} {warning}"))


def _printable(line: str) -> str:
    """Escape unprintable characters. A warning may quote a client's text, which must not be able to forge log lines."""
    return "".join(character if character.isprintable() else repr(character)[1:-1] for character in line)
