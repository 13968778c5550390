"""A closed loop over a session: exactly-once puts to the key-value store.

It does no I/O: the caller passes in received frames, and sends the frames that refill() and overdue() return. A retried
put keeps its number, so it is executed only once.
"""

import itertools
import secrets
from collections.abc import Iterator

from benchmarks.load.base import Window
from benchmarks.load.closed_loop import LOCATE_SECONDS, OVERDUE_SECONDS, Frame, Participant
from benchmarks.load.stencil import MARKS, packed, stencil
from benchmarks.measuring import Job, Sample, histogram
from redpaxos.protocol.effects import PROPOSERS
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.messages.wire import Call, CallDeclined, FindLeader, LeaderInfo, ResultKind, Results, WireMessage
from redpaxos.protocol.values import OpenSession, Operations

_EXPIRY_MILLISECONDS = 60_000
_KEY_COUNT = 100_000
# The placeholder for the eight-digit number in a key.
_DIGITS = "#digits#"


class SessionLoop:
    """Runs one job of puts against the leader."""

    def __init__(self, participant: Participant, job: Job, window: Window, values: Iterator[bytes]) -> None:
        self._participant = participant
        self._job = job
        self._window = window
        self._values = values
        # The target of operations, once its incarnation is known; empty until a leader is known.
        self._leader = ""
        # The incarnation of each node's proposer, which every Call includes.
        self._incarnations: dict[str, int] = {}
        self._attempts = itertools.count(secrets.randbits(48))
        # The nonce of the request that opens the session, and the session id, which is 0 until it is open.
        self._nonce = secrets.randbits(48)
        self._session = 0
        self._number = 0
        # The first and last send time of each operation, ordered by number.
        self._sent: dict[int, tuple[float, float]] = {}
        # The frame template for a single operation, by the leader's channel and incarnation.
        self._stencils: dict[tuple[str, int], bytes] = {}
        # The number of new operations that the next refill may send.
        self._free = job.outstanding
        self._to_repeat: list[int] = []
        # When each type of request was last sent.
        self._asked_at: dict[type[WireMessage], float] = {}
        self._repeated = 0

    @property
    def is_done(self) -> bool:
        """Whether nothing is outstanding."""
        return not self._sent

    def receive(self, channel: str, payload: bytes, now: float) -> None:
        """Handle a received frame."""
        source, messages = self._participant.open(channel, payload)
        for message in messages:
            match message:
                case Results(results):
                    for result in results:
                        if result.kind is ResultKind.OPENED:
                            self._session = result.session
                        elif result.kind is ResultKind.DONE:
                            for number in range(result.number, result.number + len(result.bodies)):
                                self._answered(number, now)
                        else:
                            raise RuntimeError(f"operation {result.number}: {result.kind.name} {result.bodies!r}")
                case LeaderInfo(leader=leader, incarnation=incarnation):
                    self._incarnations[source] = incarnation
                    self._leader = leader or self._leader
                case CallDeclined(leader=leader):
                    self._leader = leader or self._leader
                case _:
                    pass

    def refill(self, now: float) -> list[Frame]:
        """Return one new operation for each completed one, until the job ends."""
        if self._leader not in self._incarnations:
            return self._send_throttled(now, PROPOSERS, FindLeader())
        if not self._session:
            request = OpenSession(self._participant.name, self._nonce, _EXPIRY_MILLISECONDS)
            return self._send_throttled(now, self._proposer, self._call(request))
        fresh = [self._next(now) for _ in range(self._free)] if now < self._window.end else []
        self._free = 0
        again = [number for number in self._to_repeat if number in self._sent]
        self._repeated += len(again)
        self._to_repeat.clear()
        return self._frames([*again, *fresh])

    def overdue(self, now: float) -> list[Frame]:
        """Schedule overdue operations for a retry, and look up the leader again."""
        late = [number for number, (_, sent_at) in self._sent.items() if now - sent_at > OVERDUE_SECONDS]
        for number in late:
            self._sent[number] = (self._sent[number][0], now)
        self._to_repeat += late
        return self._send_throttled(now, PROPOSERS, FindLeader()) if late else []

    def sample(self, cpu_seconds: float) -> Sample:
        """Return the measurements."""
        found = self._window.latencies
        return Sample(len(found), self._job.seconds, self._window.total, histogram(found), cpu_seconds, self._repeated)

    @property
    def _proposer(self) -> str:
        return f"{self._leader}/desk"

    def _next(self, now: float) -> int:
        self._number += 1
        self._sent[self._number] = (now, now)
        return self._number

    def _answered(self, number: int, now: float) -> None:
        if number in self._sent:
            self._window.answered(self._sent.pop(number)[0], now)
            self._free += 1

    def _frames(self, numbers: list[int]) -> list[Frame]:
        """Return one frame per operation."""
        if not numbers:
            return []
        first_unanswered = next(iter(self._sent))
        participant, channel = self._participant, self._participant.channel(self._proposer)
        frame = self._stencil(channel)
        known = packed(first_unanswered)
        return [
            (channel, frame % (packed(participant.number(channel)), packed(number), known, _digits(number), value))
            for number, value in zip(numbers, self._values, strict=False)
        ]

    def _stencil(self, channel: str) -> bytes:
        """Return the template of a frame with one operation, with placeholders for its numbers and value."""
        leader = channel, self._incarnations[self._leader]
        if leader not in self._stencils:
            frame_number, number, first_unanswered = MARKS[:3]
            value = b"=" * self._job.value_bytes
            put = encode(Put(f"{self._job.prefix}-{_DIGITS}", value))
            call = self._call(Operations(self._session, number, first_unanswered, KEY_VALUE, (put,)))
            example = self._participant.encode(channel, frame_number, LOG, call)
            marks = [packed(frame_number), packed(number), packed(first_unanswered), _DIGITS.encode(), value]
            self._stencils[leader] = stencil(example, marks)
        return self._stencils[leader]

    def _call(self, *actions: OpenSession | Operations) -> Call:
        return Call(actions, next(self._attempts), self._incarnations[self._leader])

    def _send_throttled(self, now: float, target: str, message: WireMessage) -> list[Frame]:
        if now - self._asked_at.get(type(message), 0.0) < LOCATE_SECONDS:
            return []
        self._asked_at[type(message)] = now
        return [self._participant.frame(target, LOG, message)]


def _digits(number: int) -> bytes:
    """Return the digits of the key that an operation writes."""
    return b"%08d" % (number % _KEY_COUNT)
