"""A cache of each key's last known state. Each entry is a *guess*: a wrong one is safe, and only costs a round trip."""

import math
import time
from collections import OrderedDict
from collections.abc import Iterable
from typing import NamedTuple

from redpaxos.gateway import limits
from redpaxos.gateway.refusals import RefusalError
from redpaxos.kv import TimeLeft

_OVERHEAD_BYTES = 400
"""The memory that a guess takes besides its key and value."""
# A guessed expiry still counts as right if it is at most this much too late or too early.
_LATE_SECONDS = 0.01
_EARLY_SECONDS = 0.25


class KeyGuess(NamedTuple):
    """A key's state at some point in time."""

    revision: int  # 0 if the key does not exist.
    value: bytes = b""
    ends_at: float = math.inf  # Monotonic time, so that the gateway's wall clock does not matter.
    timed_at: float = 0.0  # When the gateway began to set or read the expiry.
    date: int = 0  # The expiry in Unix milliseconds, if this gateway set it.

    @property
    def has_stale_expiry(self) -> bool:
        """Whether the cached expiry is too old to trust.

        The cached expiry can drift from the actual one, because the log's clock pauses while there is no leader, and
        because a reply can be late.
        """
        return self.ends_at < math.inf and time.monotonic() - self.timed_at > _EARLY_SECONDS

    def agrees_with(self, actual: KeyGuess) -> bool:
        """Return whether a reply computed from this guess is valid for the state that was just read."""
        has_same_expiry = actual.ends_at - _EARLY_SECONDS <= self.ends_at <= actual.ends_at + _LATE_SECONDS
        return self.revision == actual.revision and has_same_expiry


ABSENT = KeyGuess(0)


def guess_from(found: TimeLeft, *, asked_at: float) -> KeyGuess:
    """Convert the store's result to a guess. Raises RefusalError if the store omitted the key as too large."""
    if found.more:
        raise RefusalError(f"the keys of one command may hold at most {limits.READ_BYTES} bytes in total")
    if not found.items or found.ttl is None:
        return ABSENT
    # Count the TTL from the response, not the request, so that a script that extends it never shortens it.
    ends_at = time.monotonic() + found.ttl
    return KeyGuess(found.items[0].revision, found.items[0].value, ends_at, timed_at=asked_at)


class Guesses:
    """An LRU cache of key states. A key that is not in the cache is assumed to be absent."""

    def __init__(self) -> None:
        self._by_key: OrderedDict[str, KeyGuess] = OrderedDict()  # The most recently updated key is last.
        self._size_bytes = 0

    def of(self, keys: Iterable[str]) -> dict[str, KeyGuess]:
        """Return a guess for each key. Their total size never exceeds what one transaction can read."""
        guesses = {key: self._by_key.get(key, ABSENT) for key in keys}
        if sum(len(guess.value) for guess in guesses.values()) > limits.READ_BYTES:
            return dict.fromkeys(guesses, ABSENT)
        return guesses

    def has_changed(self, guesses: dict[str, KeyGuess]) -> bool:
        """Return whether the cache now has a different revision for any of these keys."""
        return any(self._by_key.get(key, ABSENT).revision != guess.revision for key, guess in guesses.items())

    def learn(self, key: str, actual: KeyGuess) -> KeyGuess:
        """Cache a key that was just read, and return it.

        The store starts a TTL shortly after the write, so the actual expiry is slightly later than the cached one. If
        the guess was correct, the earlier expiry is kept, so that PTTL never increases.
        """
        known = self._by_key.get(key, ABSENT)
        if known.date and known.revision == actual.revision:
            actual = actual._replace(date=known.date)
        if known.agrees_with(actual):
            actual = actual._replace(ends_at=min(known.ends_at, actual.ends_at))
        self.note(key, actual)
        return actual

    def note(self, key: str, guess: KeyGuess) -> None:
        """Cache a key, and evict the oldest entries if the cache is full."""
        self._forget(key)
        if guess.revision:
            self._by_key[key] = guess
            self._size_bytes += _size_of(key, guess)
        while self._size_bytes > limits.GUESS_BYTES:
            self._forget(next(iter(self._by_key)))

    def _forget(self, key: str) -> None:
        if key in self._by_key:
            self._size_bytes -= _size_of(key, self._by_key.pop(key))


def _size_of(key: str, guess: KeyGuess) -> int:
    return len(key) + len(guess.value) + _OVERHEAD_BYTES
