"""Run a client's engine on one thread, and take work for it from anywhere.

A caller only appends to a queue and wakes that thread. So it takes no lock, starts no thread, and can leave nothing half changed. That
makes post() safe in a signal handler, in the collector and in an exit handler, wherever these interrupt the program.
"""

import atexit
import os
import secrets
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, NoReturn, Protocol, TypeVar
from weakref import WeakMethod, WeakValueDictionary

from redpaxos.actors.channels import CLIENT_PREFIX
from redpaxos.errors import CLOSED, FORKED, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.codec import Codec, Secret
from redpaxos.paxos.messages.wire import WireMessage
from redpaxos.rpc.connection import Heard, topic_of
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import (
    CLIENT_THREAD,
    CLIENT_TIMEOUT,
    YIELD_TO_LOOP,
    Bell,
    Reply,
    can_wait,
    checked_seconds,
    wait_for,
)
from redpaxos.rpc.loop import Work
from redpaxos.transport.base import HostingTransport, Transport
from redpaxos.transport.threads import start_thread

T = TypeVar("T")

_REPEAT_SECONDS = 0.25
_GATHER_COUNT, _GATHER_SECONDS = 8, 0.001
_CANNOT_WAIT = "it was called where no answer can arrive: in a callback or finalizer on a thread of redpaxos, or as the interpreter ends"


class Kept(Protocol):
    """Something that the client keeps in the cluster for a caller, such as the claim to a lock."""

    def set(self) -> object:
        """Set the event of its loss, which tells the caller to stop."""
        ...

    def leave_at_exit(self) -> None:
        """Give it up if its caller can do so no more, because the process ends."""
        ...


class ClientThread:
    """The thread of one client. If the transport has a thread to share, this is that one."""

    def __init__(self, transport: Transport, cluster: str, secret: Secret, only_node: str, timeout: float, *, cluster_id: str) -> None:
        self._timeout = checked_seconds("timeout", timeout)
        self.name = CLIENT_PREFIX + secrets.token_hex(6)
        random = Random(secrets.randbits(128))
        self.engine = Engine(transport, cluster, self.name, codec=Codec(cluster, secret), random=random, only_node=only_node)
        self.engine.connection.cluster_id, self.engine.reads.patience_seconds = cluster_id, self._timeout
        # Only the client's thread uses these two. A removal has its key's prefix, and until when the client's end waits for it.
        self.kept: dict[Kept, None] = {}
        self.removals: dict[Reply[Any], tuple[str, float]] = {}
        # Callers use these: what close() calls first, the tables of reentrant locks, and whether the log has explained `timeout`.
        self.before_close: dict[Callable[[], object], None] = {}
        self.shared: WeakValueDictionary[Any, Any] = WeakValueDictionary()
        self.has_advised = False
        self.is_closing = self.is_closed = self._has_begun_end = False
        self.posted_bytes = 0  # About the size of the operations in the inbox.
        self.inbox: deque[tuple[Callable[..., object], tuple[Any, ...], Reply[Any] | None]] = deque()
        self._transport = transport
        self._process = os.getpid()
        self._ended: Reply[None] = Reply()
        # The thread counts its sleeps, and callers note which of them they have ended. So a thousand posts cost one system call.
        self._sleep_count, self._woken_count = 1, 0
        # Whether the thread wakes soon by itself. A caller that woke it for each operation would have each one sent alone.
        self._is_gathering = False
        self._is_guest = False
        bell = Bell()
        self._wake: Callable[[], None] = bell.ring
        transport.subscribe(self.engine.connection.channel, self._deliver)
        if isinstance(transport, HostingTransport) and (host := transport.host(self)) is not None:
            (self._thread, self._wake), self._is_guest = host, True
            self._wake()
        else:
            self._thread = start_thread(CLIENT_THREAD, partial(self._run, bell))
        _watch_exit(self)

    def __reduce__(self) -> NoReturn:
        # Every part of a client refers to its thread, so this error appears for all of them.
        raise TypeError("a client, and what belongs to it, cannot be pickled or copied: connect in the process that uses it")

    @property
    def is_forked(self) -> bool:
        """Whether this process is a fork of the one that made the client. It then has a copy of the client, but not its thread."""
        return os.getpid() != self._process

    def check_process(self) -> None:
        """Raise RejectedError in a fork."""
        if os.getpid() != self._process:
            raise RejectedError(FORKED)

    def seconds(self, timeout: float) -> float:
        """Return a call's time limit: its own `timeout`, or else the client's. Raises RejectedError if it is no number of seconds."""
        return self._timeout if timeout is CLIENT_TIMEOUT else checked_seconds("timeout", timeout)

    def why_silent(self) -> str:
        """Return why there is no answer, as Connection.why_silent() does."""
        return self.engine.connection.why_silent()

    # ---- for callers -------------------------------------------------------------------------------------------------------------

    def post(self, act: Callable[..., object], *arguments: Any, reply: Reply[Any] | None = None, may_gather: bool = False) -> bool:
        """Have the client's thread call `act`, after all that was posted before. If the client has ended, `reply` says so.

        An operation `may_gather` with others for a millisecond, while many are under way. Returns False in a fork.
        """
        if os.getpid() != self._process:
            return False
        self.inbox.append((act, arguments, reply))
        if self._ended.outcomes:
            self._refuse_posted()
        elif (sleep_count := self._sleep_count) != self._woken_count and not (may_gather and self._is_gathering):
            self._wake()
            self._woken_count = sleep_count
        return True

    def start(self, task: Reply[T], work: Callable[..., Work[T]], /, *arguments: Any) -> None:
        """Have the client's thread run a coroutine function, whose result or error `task` gets."""
        self.post(lambda: self.engine.loop.start(work(*arguments), task), reply=task)

    def result_of(self, reply: Reply[T]) -> T:
        """Wait for a reply that the client's thread finishes in time by itself, and return its result."""
        if not wait_for(reply):
            raise OutcomeUnknownError(f"the call goes on without its caller, because {_CANNOT_WAIT}", "")
        try:
            return reply.take()
        finally:
            del reply  # An error's traceback has this frame.

    def run(self, work: Callable[..., Work[T]], /, *arguments: Any) -> T:
        """Run a coroutine function on the client's thread, and return its result. It is cancelled if the caller is interrupted."""
        self.check_waiting()
        task: Reply[T] = Reply()
        try:
            self.start(task, work, *arguments)
            return self.result_of(task)
        except BaseException:
            self.post(self.engine.loop.cancel, task)
            raise

    def check_waiting(self) -> None:
        """Raise an error if this caller cannot get an answer."""
        if os.getpid() != self._process:
            raise RejectedError(FORKED)
        if not can_wait():
            raise NotDoneError(f"the call was not made, because {_CANNOT_WAIT}")

    def answers(self, target: str, message: WireMessage, timeout: float) -> Iterator[Heard]:
        """Ask until there is an answer, and yield every answer for `timeout` seconds. Raises NotDoneError if nothing could be sent."""
        self.check_waiting()
        connection, loop, topic = self.engine.connection, self.engine.loop, topic_of(LOG, message)
        task: Reply[None] = Reply()
        # A chain of replies: each gets an answer with the next reply, and the last gets the outcome of the task.
        unread = last = Reply[tuple[Heard, Any] | None]()

        def collect(source: str, answer: WireMessage) -> None:
            nonlocal last
            former, last = last, Reply()
            former.finish(((source, answer), last))

        async def ask() -> None:
            sent, deadline = Reply[None](), loop.now + timeout
            connection.listen(topic, collect)
            try:
                await connection.ask(target, message, deadline, repeat_seconds=_REPEAT_SECONDS, on_sent=sent.finish)
                await loop.sleep(deadline)
            finally:
                connection.stop_listening(topic, collect)
            if timeout > 0 and not sent.done():
                raise connection.silence("cannot ask the nodes")

        task.wakers[lambda: last.finish(*task.outcomes[0])] = None
        try:
            self.start(task, ask)
            while (link := self.result_of(unread)) is not None:
                heard, unread = link
                yield heard
        finally:
            self.post(loop.cancel, task)

    def pause(self, seconds: float) -> None:
        """Sleep, or let other tasks run. Raises NotDoneError as soon as the client is closed."""
        if wait_for(self._ended, seconds):
            raise NotDoneError(CLOSED)

    def require_release(self, release: int, what: str, timeout: float, leaving: tuple[str, ...] = ()) -> None:
        """Return once the cluster runs as this release, as LeaderFinder.require_release() does."""
        if self.engine.connection.release < release:
            self.run(self.engine.leaders.require_release, release, what, timeout, leaving)

    def close(self) -> None:
        """Close the client and its transport, and wait for that where waiting is possible."""
        if self.is_forked:
            return
        try:
            for prepare in self.before_close.copy():
                prepare()
        finally:
            self.close_soon()
        # The thread has nothing left to do then but close its sockets.
        if wait_for(self._ended) and can_wait() and YIELD_TO_LOOP.get() is None:
            self._thread.join()

    def close_soon(self) -> None:
        """Have the client's thread close the client, after the releases that are under way."""
        self.is_closing = True
        self.start(Reply(), self._close)

    async def finish_removals(self, prefix: str = "", deadline: float | None = None) -> bool:
        """Wait for the present removals with this prefix, until `deadline` or else each one's own. Returns whether these have ended."""
        present = {removal: lingers_until for removal, (removed, lingers_until) in self.removals.items() if removed.startswith(prefix)}
        for removal, lingers_until in present.items():
            await self.engine.loop.wait(removal, lingers_until if deadline is None else deadline)
        return all(removal.done() for removal in present)

    # ---- on the client's thread --------------------------------------------------------------------------------------------------

    def run_pass(self) -> float:
        """Do what was posted or is due. Returns after how many seconds the next turn is due; 0 or less if it is due now."""
        loop, inbox, has_operations = self.engine.loop, self.inbox, self.posted_bytes > 0
        self._is_gathering, self.posted_bytes, loop.now = False, 0, time.monotonic()
        for _ in range(len(inbox)):
            act, arguments, _reply = inbox.popleft()
            try:
                act(*arguments)
            except BaseException as error:
                loop.on_failure(error)
        due = loop.turn(loop.now)
        if self.is_closed:
            self.end()
            return 0.0
        self._sleep_count += 1
        self._is_gathering = has_operations and self.engine.sessions.open_count >= _GATHER_COUNT
        seconds = 0.0 if inbox else due - time.monotonic()
        return min(seconds, _GATHER_SECONDS) if self._is_gathering else seconds

    def end(self) -> None:
        """End all calls, refuse later ones, and close the transport; idempotent."""
        if self._has_begun_end:
            return
        self.is_closing = self.is_closed = self._has_begun_end = True
        self.inbox.extend((act, (), None) for act in (*(kept.set for kept in self.kept), self.engine.close))
        self.run_pass()
        self.run_pass()  # For what the first one has posted, such as the callbacks of lost locks.
        _open.discard(self)
        self._transport.close()
        self._ended.finish()
        self._refuse_posted()

    def _run(self, bell: Bell) -> None:
        try:
            while not self.is_closed:
                bell.sleep(self.run_pass())
        finally:
            self.end()

    def _deliver(self, channel: str, payload: bytes) -> None:
        if self._is_guest:
            self.inbox.append((self.engine.connection.hear, (channel, payload), None))  # A turn follows each delivery.
        else:
            self.post(self.engine.connection.hear, channel, payload)

    def _refuse_posted(self) -> None:
        with suppress(IndexError):  # Several threads may do this together.
            while True:
                if (reply := self.inbox.popleft()[2]) is not None:
                    reply.finish(None, NotDoneError(CLOSED))

    async def _close(self) -> None:
        for kept in list(self.kept):
            kept.set()
        await self.finish_removals()
        self.is_closed = True

    async def prepare_exit(self, *, is_last: bool) -> None:
        """Wait for what callers have given up. At the last chance, also give up for those that cannot."""
        for kept in list(self.kept) if is_last else ():
            kept.leave_at_exit()
        await self.finish_removals()


# ---- the end of the process ------------------------------------------------------------------------------------------------------

_open: set[ClientThread] = set()
_prepared_processes: set[int] = set()

AFTER_LAST_RELEASE: list["WeakMethod[Callable[[], None]]"] = []
"""What ends the nodes of this process at its exit. They outlast all exit handlers and releases, which may need their votes."""


def _watch_exit(thread: ClientThread) -> None:
    _open.add(thread)
    if os.getpid() not in _prepared_processes and (util := sys.modules.get("multiprocessing.util")) is not None:
        _prepared_processes.add(os.getpid())
        if util.process.parent_process() is not None:  # A child of multiprocessing runs these, and no exit handler.
            util.Finalize(None, _prepare_exit, kwargs={"is_last": True}, exitpriority=-100)


def _prepare_exit(*, is_last: bool) -> None:
    """Let all clients finish their releases, at the same time. The clients stay open for the program's own exit handlers."""
    tasks: dict[ClientThread, Reply[None]] = {thread: Reply() for thread in _open.copy() if not thread.is_forked}
    for thread, task in tasks.items():
        thread.start(task, partial(thread.prepare_exit, is_last=is_last))
    for thread, task in tasks.items():
        wait_for(task, thread.seconds(CLIENT_TIMEOUT))


class _ExitHandler:
    """Prepares the exit twice: as an exit handler, and when Python drops the handlers after the last one, while threads still run."""

    _is_ending = False

    def __call__(self) -> None:
        self._is_ending = True
        _prepare_exit(is_last=False)

    def __del__(self) -> None:
        if self._is_ending:
            _prepare_exit(is_last=True)
            for method in reversed(AFTER_LAST_RELEASE):
                if (end := method()) is not None:
                    end()


atexit.register(_ExitHandler())
