"""A client's connection to the cluster: sends messages, and passes each answer to the call that waits for it."""

import os
import secrets
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, InvalidStateError, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from queue import Empty, SimpleQueue
from typing import NoReturn, Protocol

from redpaxos.actors.channels import CLIENT_PREFIX, LEARNER_SUFFIX, Channels
from redpaxos.actors.incoming.sequence_numbers import DuplicateFilter
from redpaxos.errors import CHECK_NAME_AND_SECRET, CLOSED, FORKED, NotDoneError, RejectedError
from redpaxos.paxos.effects import BROADCAST_TARGETS, PROPOSERS
from redpaxos.paxos.errors import MalformedError
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.backups import BackupPage
from redpaxos.paxos.messages.codec import Codec, Envelope, Letter
from redpaxos.paxos.messages.decrees import DecreesForgotten, DecreesPage
from redpaxos.paxos.messages.log import LogStart, SlotsPage
from redpaxos.paxos.messages.reads import Answer
from redpaxos.paxos.messages.wire import (
    AskReport,
    CallDeclined,
    FindLeader,
    LeaderInfo,
    LeadershipTransferred,
    LogPage,
    Outcome,
    Report,
    Results,
    WireMessage,
)
from redpaxos.paxos.storage.releases import RELEASE
from redpaxos.rpc.futures import CLIENT_TIMEOUT, TIMEOUT_SECONDS, YIELD_TO_LOOP, checked_seconds, result_of
from redpaxos.transport.base import Transport, TransportClosedError, TransportDownError, TransportError

Key = tuple[str, str]
"""The group, and what identifies an answer in it."""

_UPGRADE_SECONDS = 5.0
"""A cluster whose nodes are all up and new has turned to their release this long after it has a leader."""

PAUSE_SECONDS = 0.05
"""The pause after a message could not be sent."""

LOCATED = (LOG, "located")
REPORTS = (LOG, "reports")
SESSION_ANSWERS = (LOG, "calls")


def page_key(group: str, number: int) -> Key:
    """Return the key of the answer to a request for a page of the log."""
    return group, f"page {number}"


def answer_key(number: int) -> Key:
    """Return the key of the answer to a query of a state machine."""
    return LOG, f"answer {number}"


class AnswerQueue:
    """The answers for one listener, in order."""

    def __init__(self) -> None:
        self._queue: SimpleQueue[tuple[str, WireMessage] | None] = SimpleQueue()
        # Done when the next answer arrives, for a call that yields to an event loop.
        self._arrival: Future[None] | None = None

    def put(self, source: str, message: WireMessage) -> None:
        self._add((source, message))

    def end(self) -> None:
        """Wake the waiting call: no more answers will arrive."""
        self._add(None)

    def _add(self, answer: tuple[str, WireMessage] | None) -> None:
        self._queue.put(answer)
        if (arrival := self._arrival) is not None and not arrival.done():
            with suppress(InvalidStateError):  # Another thread has just added an answer too.
                arrival.set_result(None)

    def next(self, until: float) -> tuple[str, WireMessage] | None:
        """Return the next answer and its sender, or None if the monotonic clock reaches `until` or the connection is closed."""
        if YIELD_TO_LOOP.get() is not None:
            self._yield_to_loop(until)
        try:
            return self._queue.get(timeout=max(0.0, until - time.monotonic()))
        except Empty:
            return None

    def _yield_to_loop(self, until: float) -> None:
        """Run other tasks until there is an answer or the time is over."""
        while self._queue.empty() and (seconds := until - time.monotonic()) > 0:
            # Set before the queue is checked again, so that no answer is missed.
            self._arrival = Future()
            if self._queue.empty():
                with suppress(TimeoutError):
                    result_of(self._arrival, seconds)

    def until(self, until: float) -> Iterator[tuple[str, WireMessage]]:
        """Yield every answer that arrives until then."""
        while (heard := self.next(until)) is not None:
            yield heard


class Listener(Protocol):
    """Receives answers on the thread on which they arrive, so it must not block."""

    def put(self, source: str, message: WireMessage) -> None:
        """Take an answer."""
        ...


class Connection:
    """A client's connection to the cluster. Threads may share it."""

    def __init__(self, transport: Transport, cluster: str, secret: bytes, timeout: float = TIMEOUT_SECONDS) -> None:
        self._timeout = checked_seconds("timeout", timeout)
        # The client calls these before it closes, while it still works.
        self.before_close: dict[Callable[[], object], None] = {}
        self.name = CLIENT_PREFIX + secrets.token_hex(6)
        self._process = os.getpid()
        self._transport = transport
        self._channels = Channels(cluster)
        self._codec = Codec(cluster, secret)
        self._cluster = cluster
        self._incarnation = secrets.randbits(60)
        # The cluster's release by the last answer, if this client has that release.
        self.release = 1
        self._sent_count: Counter[str] = Counter()
        # Drops frames that the network repeats, so that no answer counts twice.
        self._duplicate_filter = DuplicateFilter()
        # The number of refused frames, by kind.
        self.refused: Counter[str] = Counter()
        self._listeners: dict[Key, list[Listener]] = {}
        # The listeners that a call waits for.
        self._awaited: set[AnswerQueue] = set()
        self._lock = threading.Lock()
        # Why the last frame could not be sent; empty if it was sent.
        self._last_error = ""
        # Publishes for event loops, which must not block. Its thread starts with the first frame.
        self._sender = ThreadPoolExecutor(1, thread_name_prefix="redpaxos-sender")
        transport.subscribe(self._channels.incoming(self.name), self.hear)

    def __reduce__(self) -> NoReturn:
        # Every part of a client refers to its connection, so this error appears for all of them.
        raise TypeError("a client, and what belongs to it, cannot be pickled or copied: connect in the process that uses it")

    @property
    def is_forked(self) -> bool:
        """Whether this process is a fork of the one that made the connection. It then has a copy, and no thread that receives answers."""
        return os.getpid() != self._process

    def seconds(self, timeout: float) -> float:
        """Return a call's time limit: its own `timeout`, or else the client's. Raises RejectedError if it is no number of seconds."""
        return self._timeout if timeout is CLIENT_TIMEOUT else checked_seconds("timeout", timeout)

    def check_process(self) -> None:
        """Raise RejectedError in a fork. Nodes would take its messages for the parent's, and the parent's next ones for repetitions."""
        if os.getpid() != self._process:
            raise RejectedError(FORKED)

    def close(self) -> None:
        """Close the transport, and wake the calls that wait for an answer. Further calls do nothing."""
        self._transport.close()
        self._sender.shutdown(wait=False)
        with self._lock:
            awaited = list(self._awaited)
        for answers in awaited:
            answers.end()

    def send(self, target: str, group: str, message: WireMessage) -> None:
        """Publish a message. Raises a TransportError if that fails, NotDoneError if closed, and RejectedError if the name is not text."""
        whole_node = target in BROADCAST_TARGETS or isinstance(message, AskReport)
        channel = self._channels.outgoing(target if whole_node else target + LEARNER_SUFFIX, self.name)
        with self._lock:
            self._sent_count[channel] += 1
            sequence = self._sent_count[channel]
        # Every node understands how a client looks for it.
        release = 1 if isinstance(message, (FindLeader, AskReport)) else self.release
        envelope = Envelope(self._cluster, self.name, "", "", self._incarnation, sequence, (Letter(group, message),), release=release)
        try:
            # Some transports do not check the name.
            channel.encode()
            payload = self._codec.encode(envelope, channel)
            if YIELD_TO_LOOP.get() is None:
                self._transport.publish(channel, payload)
            else:
                # This may block while the server accepts no data.
                result_of(self._publish_in_background(channel, payload))
            self._last_error = ""
        except TransportDownError as error:
            self._last_error = str(error)
            raise
        except TransportClosedError as error:
            raise NotDoneError(CLOSED) from error
        except UnicodeEncodeError as error:
            raise RejectedError(f"{error.object!a} is not valid text: it cannot be encoded as UTF-8") from error

    def require_release(self, release: int, what: str, timeout: float) -> None:
        """Return once the cluster runs as this release, for `what`. RejectedError if it stays older, NotDoneError if it is silent."""
        deadline, has_leader = time.monotonic() + timeout, False
        while self.release < release:
            if time.monotonic() >= deadline:
                if has_leader:
                    advice = "it turns when all its nodes are upgraded and up; see redpaxos status"
                    raise RejectedError(f"{what} needs release {release}, and the cluster runs as release {self.release}: {advice}")
                raise NotDoneError(f"no leader answered within {timeout} s: {self.why_silent('is a quorum running')}")
            with self.listening(LOCATED) as answers:
                with suppress(TransportError):
                    self.send(PROPOSERS, LOG, FindLeader(release))
                for source, answer in answers.until(time.monotonic() + 2 * PAUSE_SECONDS):
                    if self.release >= release:
                        return
                    if isinstance(answer, LeaderInfo) and answer.leader == source:
                        deadline, has_leader = min(deadline, time.monotonic() + _UPGRADE_SECONDS), True

    def why_silent(self, advice: str) -> str:
        """Return why there is no answer: the last transport error, or else `advice` on what to check."""
        return self._last_error or f"{advice}, and {CHECK_NAME_AND_SECRET}"

    def _publish_in_background(self, channel: str, payload: bytes) -> Future[None]:
        """Publish on the sender's thread."""
        try:
            return self._sender.submit(self._transport.publish, channel, payload)
        except RuntimeError as error:
            raise NotDoneError(CLOSED) from error

    @contextmanager
    def listening(self, *keys: Key) -> Iterator[AnswerQueue]:
        """Collect the answers with these keys. Several calls may listen to the same key."""
        self.check_process()
        answers = AnswerQueue()
        self.attach(answers, *keys)
        with self._lock:
            self._awaited.add(answers)
        try:
            yield answers
        finally:
            self.detach(answers, *keys)
            with self._lock:
                self._awaited.discard(answers)

    def pause(self, seconds: float) -> None:
        """Sleep, but no longer than until close()."""
        with self.listening() as answers:
            answers.next(time.monotonic() + seconds)

    def attach(self, listener: Listener, *keys: Key) -> None:
        """Pass answers with these keys to this listener."""
        with self._lock:
            for key in keys:
                self._listeners.setdefault(key, []).append(listener)

    def detach(self, listener: Listener, *keys: Key) -> None:
        """Stop passing answers with these keys to this listener. It need not be attached."""
        with self._lock:
            for key in keys:
                listeners = self._listeners.get(key, [])
                if listener in listeners:
                    listeners.remove(listener)
                    if not listeners:
                        del self._listeners[key]

    def hear(self, channel: str, payload: bytes) -> None:
        """Pass the answers in a frame to their listeners. A frame that is refused is only counted."""
        try:
            envelope = self._decode(channel, payload)
        except MalformedError as error:
            self.refused[error.kind] += 1
            return
        if not self._duplicate_filter.is_fresh(f"{channel}/{envelope.store_id}", envelope.incarnation, envelope.sequence):
            return
        self.release = max(1, min(envelope.offer, RELEASE))
        for letter in envelope.letters:
            with self._lock:
                listeners = list(self._listeners.get(_key_of(letter), ()))
            for answers in listeners:
                answers.put(envelope.source, letter.message)

    def _decode(self, channel: str, payload: bytes) -> Envelope:
        """Return the envelope; MalformedError if its sender is not the channel's, or is another client."""
        envelope = self._codec.decode(payload, channel)
        if Channels.sender(channel) != envelope.source or envelope.source.startswith(CLIENT_PREFIX):
            raise MalformedError("forged", f"{envelope.source!r} on {channel!r}")
        return envelope


def _key_of(letter: Letter) -> Key:
    """Return the key of an answer."""
    match letter.message:
        case Outcome(id=request_id):
            return letter.group, f"request {request_id}"
        case LogPage(number=number) | SlotsPage(number=number):
            return page_key(letter.group, number)
        case Results() | CallDeclined():
            return SESSION_ANSWERS
        case Answer(number=number):
            return answer_key(number)
        case LeadershipTransferred(attempt=attempt):
            return transfer_key(attempt)
        case LeaderInfo():
            return LOCATED
        case LogStart(number=number) | DecreesPage(number=number) | DecreesForgotten(number=number) | BackupPage(number=number):
            return page_key(letter.group, number)
        case Report():
            return REPORTS
        case _:
            return letter.group, ""


def request_key(group: str, request_id: str) -> Key:
    """Return the key of the answer to a command, or to a query for a decree."""
    return group, f"request {request_id}"


def transfer_key(attempt: int) -> Key:
    """Return the key of the answer to a request for another leader."""
    return LOG, f"transfer {attempt}"
