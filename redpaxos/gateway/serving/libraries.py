"""Choose a connection's deadline from the default timeout of its client library.

A library that times out may resend a write that the gateway has already submitted, so the gateway must reply first. A
library identifies itself with CLIENT SETINFO, but does not send its timeout.

An early reply fails a command that a client with a raised timeout would have waited for. So reads get the usual
deadline, and so do Jedis, Valkey GLIDE and redis-rs, which report a timeout instead of resending. redis-client is
listed because redis-rb 5 is built on it, and turns its resending on.
"""

import re

from redpaxos.gateway import limits

_DEFAULT_TIMEOUT_SECONDS = {b"go-redis": 3.0, b"redis-rb": 1.0, b"redis-client": 1.0}
"""The libraries that resend by default, after a timeout that is too short for the gateway's usual deadline."""
_RAISED_IN_VERSION = {b"go-redis": (9, 22)}
"""From this version on, the library's default timeout is long enough."""
_TIMES_WHOLE_PIPELINE = frozenset([b"go-redis"])
"""These libraries have one timeout for all replies of a pipeline. The others restart their timeout for each reply."""
_DEADLINE_SHARE = 0.8
"""The rest of the timeout is left for the network, and for answering the rest of a pipeline."""
_VERSION = re.compile(rb"v?(\d{1,9})\.(\d{1,9})")


class Library:
    """What a connection has reported about its client library."""

    def __init__(self) -> None:
        self._name = b""  # Empty unless the library has a short default timeout.
        self._version = (0, 0)

    @property
    def resends_early(self) -> bool:
        """Whether this library would resend a write before the usual deadline."""
        return bool(self._name) and not self._has_raised_timeout

    @property
    def answer_seconds(self) -> float:
        """The time within which a library that resends early must get its next reply."""
        return min(limits.ANSWER_SECONDS, _DEADLINE_SHARE * _DEFAULT_TIMEOUT_SECONDS[self._name])

    @property
    def pipeline_seconds(self) -> float:
        """The time within which a library that resends early must get all replies of a pipeline."""
        return self.answer_seconds if self._name in _TIMES_WHOLE_PIPELINE else limits.ANSWER_SECONDS

    @property
    def _has_raised_timeout(self) -> bool:
        return self._name in _RAISED_IN_VERSION and self._version >= _RAISED_IN_VERSION[self._name]

    def note(self, attribute: bytes, value: bytes) -> None:
        """Record an attribute of CLIENT SETINFO. Unknown attributes are ignored."""
        if attribute.upper() == b"LIB-NAME":
            name = value.partition(b"(")[0].lower()  # Frameworks add their own names in parentheses.
            self._name = name if name in _DEFAULT_TIMEOUT_SECONDS else b""
        elif attribute.upper() == b"LIB-VER":
            found = _VERSION.match(value)
            self._version = (int(found[1]), int(found[2])) if found else (0, 0)
