"""Decide what a waiting or failed command means for the commands behind it on its connection.

Clients retry more than the command that got TRYAGAIN. go-redis repeats a whole pipeline if the first reply is TRYAGAIN.
Redisson repeats all failed commands of a batch if the last error is TRYAGAIN. A command that was queued behind one that
got TRYAGAIN must therefore not take effect. Where that cannot be guaranteed, or a nearby write has an unknown outcome,
the reply is UNKNOWN. There are two exceptions: a RENEW may still run, and so may any lock command behind a LOCK that
stopped waiting.

A write behind a waiting LOCK waits too, and is refused if the lock is not granted. But many clients send the commands
of all their tasks over one connection, and replies must be sent in order, so a waiting LOCK blocks those tasks too. The
LOCK therefore stops waiting if it would delay the commands of a lock holder, which are:

- a RENEW or UNLOCK for another lock or owner;
- a read that was not in the same pipeline as the LOCK;
- any command that was not in that pipeline, if the connection has already taken a lock.
"""

import asyncio
from collections.abc import Sequence

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.gateway import limits
from redpaxos.gateway.commands import KEY_FINDERS, SCRIPT_COMMANDS, WRITES
from redpaxos.gateway.data.lock_groups import LOCK_COMMANDS
from redpaxos.gateway.refusals import RefusalError
from redpaxos.gateway.serving.unanswered import ParsedRequest, Unanswered

type Result = RedpaxosError | bytes

_NEED_CLUSTER = frozenset([*KEY_FINDERS, *WRITES, b"FENCE", b"LOCK", b"UNLOCK"]) - {b"PING"}
"""RENEW is omitted, because repeating it is harmless and rejecting it is not."""
_LOOK_SECONDS = 0.01
"""Most LOCKs are granted sooner than this, so the commands behind them need no inspection."""
_HELD_COUNT = 1000

BEHIND_FAILURE = "not run, because an earlier command on this connection was not done"
_BEHIND_LOCK = "not run, because it was sent behind a LOCK that was not granted"
_STOPPING = "not run, because the gateway is stopping"


def may_wait(request: ParsedRequest) -> bool:
    """Return whether a request is a LOCK that asks to wait, even if its arguments are invalid."""
    if not isinstance(request, list) or request[0] != b"LOCK" or len(request) < 5:
        return False
    return request[4] != b"0"


class PipelineGuard:
    """Enforces the pipeline rules for one connection.

    Each attribute whose name ends in `_until` is the backlog offset up to which a rule applies.
    """

    def __init__(self, backlog: Unanswered) -> None:
        self._backlog = backlog
        self._loop = asyncio.get_running_loop()
        self._wait_ended: asyncio.Future[None] = self._loop.create_future()
        self._waiter: list[bytes] | None = None  # The current command, if it may wait.
        self._timer: asyncio.TimerHandle | None = None
        self.allows_waits = True
        self._refuses_all = False
        self._refuses_unread = False  # Whether a failed LOCK's pipeline continues beyond what has been read.
        self._unread_deadline = 0.0  # A busy connection may never pause.
        self._no_wait_until = 0
        self._no_write_until = 0
        self._lock_rejection = ""  # Why the LOCK that blocks those writes was rejected, if a retry cannot help.
        self._not_done_until = 0
        self._unknown_until = 0
        # The owner of each lock that this connection acquired and has not released.
        self._held: dict[bytes, bytes] = {}
        self._may_hold_key = False  # Whether the connection has sent a command with which libraries acquire locks.

    # ---- waiting -----------------------------------------------------------------------------------------------------

    def begin(self) -> asyncio.Future[None]:
        """Return the future that interrupts the next request's wait."""
        if self._wait_ended.done():
            self._wait_ended = self._loop.create_future()
        if not self.allows_waits or self._backlog.next_end <= self._no_wait_until:
            self._wait_ended.set_result(None)
        return self._wait_ended

    def watch(self, waiter: list[bytes] | None) -> None:
        """Record the LOCK request that might start waiting now. Pass None once that request has finished."""
        self._waiter = waiter
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self.note_arrival()

    def note_arrival(self) -> None:
        """Schedule a check of whether a waiting LOCK must stop waiting for the sake of the commands behind it."""
        if self._waiter is not None and self._timer is None and self._backlog.received > self._backlog.taken:
            self._timer = self._loop.call_later(_LOOK_SECONDS, self._look_behind, self._waiter)

    def end_waits(self) -> None:
        """Interrupt the current wait, and disallow further waits."""
        self.allows_waits = False
        if not self._wait_ended.done():
            self._wait_ended.set_result(None)

    def _look_behind(self, waiter: list[bytes]) -> None:
        self._timer = None
        if not self._wait_ended.done() and self._is_in_the_way(waiter):
            self._no_wait_until = self._backlog.received
            self._wait_ended.set_result(None)

    def _is_in_the_way(self, waiter: list[bytes]) -> bool:
        """Return whether a waiting LOCK keeps a holder or another task from using the connection."""
        own = (waiter[1], waiter[2])
        wanted = {own}
        has_unlock = False
        others = []  # The commands after the waiter's own UNLOCK, or all, and whether each was sent separately.
        for words, _, is_separate in self._backlog.look_ahead():
            others.append((words[0], is_separate))
            if words[0] == b"LOCK":
                wanted.add((words[1], words[2]))
            elif words[0] in LOCK_COMMANDS and (words[1], words[2]) not in wanted:
                return True
            elif words[0] == b"UNLOCK" and (words[1], words[2]) == own:
                has_unlock = True
                others.clear()
        if not others or self._backlog.is_inline:
            return False
        if not has_unlock and self._held.get(waiter[1], waiter[2]) != waiter[2]:
            return True  # The holder uses this connection, and any of the commands may be its own.
        if self._may_be_shared:
            return any(is_separate for _, is_separate in others)
        return not has_unlock and all(is_separate and command not in WRITES for command, is_separate in others)

    @property
    def _may_be_shared(self) -> bool:
        """Whether a task that holds a lock may be using this connection."""
        return not self._backlog.is_inline and (bool(self._held) or self._may_hold_key)

    # ---- refusing ----------------------------------------------------------------------------------------------------

    @property
    def is_refusing(self) -> bool:
        """Whether `refusal_of` may reject the next request."""
        until = max(self._no_write_until, self._not_done_until)
        return self._refuses_all or self._refuses_unread or self._backlog.next_end <= until

    @property
    def allows_lock_commands(self) -> bool:
        """Whether the next requests may run if they are lock commands."""
        return not self._refuses_all and self._backlog.next_end > self._not_done_until

    def refusal_of(self, command: bytes) -> RedpaxosError | None:
        """Return the error for the next request, if it must not run."""
        end = self._backlog.next_end
        if command in WRITES and (self._refuses_unread or end <= self._no_write_until):
            return self._refusal_behind_lock(command)
        if command in _NEED_CLUSTER and end <= self._not_done_until:
            return NotDoneError(BEHIND_FAILURE)
        return NotDoneError(_STOPPING) if command in _NEED_CLUSTER and self._refuses_all else None

    def _refusal_behind_lock(self, command: bytes) -> RedpaxosError:
        if not self._lock_rejection:
            return NotDoneError(_BEHIND_LOCK)
        text = f"not run, because it was sent behind a LOCK that was rejected: {self._lock_rejection}"
        return RefusalError(text, "EXECABORT" if command == b"EXEC" else "ERR")

    def refuse_all(self) -> None:
        """Reject all further commands that need the cluster, because the gateway is shutting down."""
        self._refuses_all = True

    def note_idle(self) -> None:
        """Handle the arrival of bytes on a connection whose earlier requests are all answered."""
        if self._refuses_unread and not self._backlog.parser.has_begun:
            self._refuses_unread = self._backlog.may_continue and self._loop.time() < self._unread_deadline

    def note_command(self, words: list[bytes]) -> None:
        """Record a command that is about to run."""
        if not self._may_hold_key:
            has_nx = words[0] == b"SET" and any(word.upper() == b"NX" for word in words[3:])
            self._may_hold_key = has_nx or words[0] == b"SETNX" or words[0] in SCRIPT_COMMANDS

    def note_locks(self, requests: Sequence[list[bytes]], results: Sequence[Result]) -> None:
        """Record the results of the latest lock commands, and block the writes behind any LOCK that was denied."""
        denied = set()
        for words, result in zip(requests, results, strict=False):
            is_granted = isinstance(result, bytes) and result.startswith(b":") and result != b":0\r\n"
            if words[0] == b"UNLOCK" and self._held.get(words[1]) == words[2]:
                del self._held[words[1]]
            elif words[0] != b"UNLOCK" and is_granted:
                self._held[words[1]] = words[2]
            elif may_wait(words):
                denied.add((words[1], words[2]))
                self._lock_rejection = str(result) if isinstance(result, RejectedError) else ""
        while len(self._held) > _HELD_COUNT:
            del self._held[next(iter(self._held))]
        if not denied:
            return
        for words, end, is_separate in self._backlog.look_ahead():
            is_own = words[0] == b"UNLOCK" and (words[1], words[2]) in denied
            if is_own or not (is_separate and self._may_be_shared):
                self._no_write_until = max(self._no_write_until, end)
        self._refuse_unread_writes()

    def _refuse_unread_writes(self) -> None:
        """Block the writes in the rest of a failed LOCK's pipeline, if part of that pipeline has not been read yet."""
        if self._backlog.is_paused or self._backlog.is_cut:
            self._refuses_unread = True
            self._unread_deadline = self._loop.time() + limits.ANSWER_SECONDS

    # ---- replying ----------------------------------------------------------------------------------------------------

    def safe_to_retry(self, results: list[Result], *, is_new_failure: bool, is_overtaken: bool = False) -> list[Result]:
        """Replace each TRYAGAIN that is not safe to retry with UNKNOWN in these results, and return them.

        A client may react to TRYAGAIN by repeating the whole pipeline. If `is_new_failure` is false, an earlier failure
        has already determined whether the following commands run. `is_overtaken` means that a command succeeded
        although an earlier one was not executed.
        """
        backlog = self._backlog
        unknown = [index for index, result in enumerate(results) if isinstance(result, OutcomeUnknownError)]
        not_done = [index for index, result in enumerate(results) if isinstance(result, NotDoneError)]
        if unknown:
            self._unknown_until = backlog.received
            not_done = [index for index in not_done if not unknown[0] < index < unknown[-1]]
        if not not_done:
            return results
        is_unsafe = is_overtaken or backlog.taken <= self._unknown_until
        if is_new_failure and self._not_done_until < backlog.received:
            self._not_done_until = backlog.received
            is_unsafe = is_unsafe or backlog.may_continue or backlog.is_cut
            if backlog.may_contain(b"LOCK") and any(may_wait(words) for words, _, _ in backlog.look_ahead()):
                self._refuse_unread_writes()  # That LOCK will be refused too.
        if is_unsafe:
            self._unknown_until = max(self._unknown_until, self._not_done_until)
            for index in not_done:
                results[index] = OutcomeUnknownError(f"{results[index]!s}; the rest of its pipeline may have run", "")
        return results
