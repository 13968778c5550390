"""Count what an actor rejects, and log it once for each sender and kind."""

from collections import Counter, defaultdict
from collections.abc import Callable

# Anyone may publish under any name, so each kind is logged for at most so many senders.
_SENDER_COUNT = 1000
_LENGTH = 2000
"""The longest warning, and the longest sender to remember. A publisher may name a channel with megabytes."""


class Rejections:
    """The rejected messages of one actor. A sender's thousand bad frames are all counted, but logged once."""

    def __init__(self, actor_name: str, warn: Callable[[str, str], None]) -> None:
        self._actor_name = actor_name
        self._warn = warn
        # How many messages were rejected, by kind.
        self.refused: Counter[str] = Counter()
        # The senders about which a warning was logged, by kind.
        self._warned_about: defaultdict[str, set[str]] = defaultdict(set)

    def refuse(self, kind: str, sender: str, reason: str, *, quietly: bool = False) -> None:
        """Count a rejected message, and log it once for each sender and kind.

        With `quietly` it is only counted, which suits a cause that may pass.
        """
        self.refused[kind] += 1
        if not quietly:
            self.warn_once(kind, sender, f"refused: {reason}")

    def warn_once(self, kind: str, sender: str, warning: str) -> None:
        """Log a warning about a sender, once for each kind."""
        senders = self._warned_about[kind]
        sender = sender[:_LENGTH]
        if sender in senders or len(senders) >= _SENDER_COUNT:
            return
        senders.add(sender)
        if len(warning) > _LENGTH:
            warning = warning[:_LENGTH] + "…"
        self._warn("refused", _printable(f"{self._actor_name} {warning}"))


def _printable(line: str) -> str:
    """Escape what cannot be printed. A warning may quote a client's text, which must not forge lines of the log."""
    return "".join(character if character.isprintable() else repr(character)[1:-1] for character in line)
