"""Dispatch one connection's commands to their handlers, and convert every outcome to a reply."""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import dropwhile, takewhile

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.gateway import limits, resp
from redpaxos.gateway.commands import KEY_FINDERS, wrong_arity
from redpaxos.gateway.data import listing
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.lock_groups import LOCK_COMMANDS, WAIT_ENDED
from redpaxos.gateway.data.locks import seconds_in
from redpaxos.gateway.refusals import RefusalError, error_reply, outcome_of
from redpaxos.gateway.serving import greetings
from redpaxos.gateway.serving.deadlines import Deadlines
from redpaxos.gateway.serving.greetings import Greeting
from redpaxos.gateway.serving.pipelines import BEHIND_FAILURE, PipelineGuard, Result, may_wait
from redpaxos.gateway.serving.shared import GatewayParts
from redpaxos.gateway.serving.subscriptions import Topics, Wire
from redpaxos.gateway.serving.transactions import PreparedCommand, Transactions
from redpaxos.gateway.serving.unanswered import ParsedRequest
from redpaxos.gateway.users import User

type _Handler = Callable[[Caller, list[bytes]], Awaitable[PreparedCommand | bytes]]
type _Step = PreparedCommand | RedpaxosError | bytes

_log = logging.getLogger("redpaxos.gateway")

_NOBODY = User(password="")
_BEFORE_LOGIN = (b"HELLO", b"AUTH", b"QUIT", b"RESET")
_NEVER_QUEUED = (b"MULTI", b"EXEC", b"DISCARD", b"WATCH", b"QUIT", b"RESET")
_GROUPED = frozenset([*KEY_FINDERS, b"FENCE", b"MULTI", b"EXEC", b"DISCARD", b"UNWATCH"])
"""Commands that can be prepared before earlier ones commit, because preparing them affects only the connection."""
# RESP2 cannot distinguish a reply from a message, so a subscribed connection may use only these commands.
_WHILE_SUBSCRIBED = (b"SUBSCRIBE", b"PSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"PING", b"QUIT", b"RESET")


class Dispatcher:
    """The state and command dispatch of one connection."""

    def __init__(
        self,
        parts: GatewayParts,
        wire: Wire,
        guard: PipelineGuard,
        deadlines: Deadlines,
        *,
        ending: asyncio.Future[None],
        gone: asyncio.Future[None],
    ) -> None:
        self.greeting = Greeting(parts)
        self.has_quit = False
        self._counts = parts.counts
        self._parts = parts
        self._wire = wire
        self._guard = guard
        self._deadlines = deadlines
        self._ending = ending
        self._gone = gone
        self._transactions = Transactions(parts)
        self._topics = Topics(parts.messages, self.greeting, wire)
        # The gateway's own commands. All others are computed.
        self._handlers: dict[bytes, _Handler] = {
            b"HELLO": self.greeting.hello,
            b"AUTH": self.greeting.auth,
            b"SELECT": self.greeting.select,
            b"CLIENT": self.greeting.client,
            b"INFO": self.greeting.info,
            b"WAIT": greetings.wait,
            b"PING": self._ping,
            b"QUIT": self._quit,
            b"RESET": self._reset,
            b"MULTI": self._transactions.multi,
            b"EXEC": self._transactions.execute,
            b"DISCARD": self._transactions.discard,
            b"WATCH": self._transactions.watch,
            b"UNWATCH": self._transactions.unwatch,
            b"SCRIPT": self._transactions.script,
            b"FENCE": self._transactions.fence,
            b"SUBSCRIBE": self._topics.subscribe,
            b"PSUBSCRIBE": self._topics.subscribe,
            b"UNSUBSCRIBE": self._topics.unsubscribe,
            b"PUNSUBSCRIBE": self._topics.unsubscribe,
            b"SCAN": partial(listing.scan, parts.store),
            b"KEYS": partial(listing.keys, parts.store),
            b"FLUSHDB": partial(listing.flush, parts.store),
            b"FLUSHALL": partial(listing.flush, parts.store),
            b"LOCK": self._lock,
            b"RENEW": parts.locks.renew,
            b"UNLOCK": self._unlock,
        }

    async def answer(self, requests: deque[ParsedRequest]) -> None:
        """Process the first request, or the first group of requests, and send the replies.

        This never raises. An exception would close the connection, and the client would then resend its commands.
        """
        greeting = self.greeting
        user = greeting.user or _NOBODY
        ending = self._guard.begin()
        seconds, pipeline_seconds = self._allowed_seconds()
        caller = Caller(user, greeting.protocol, greeting.database, ending, self._gone, time.monotonic(), seconds)
        await self._answer(self._deadlines.begin(caller, pipeline_seconds), requests)
        self._deadlines.end()

    def end(self) -> None:
        """Release the connection's subscriptions and transaction state."""
        self._topics.reset()
        self._transactions.reset()

    def _allowed_seconds(self) -> tuple[float, float]:
        """Return the time allowed for the next reply, and for its whole pipeline."""
        if (configured := self._parts.deadline_seconds) is not None:
            return configured, configured
        library = self.greeting.library
        if library.resends_early and self._deadlines.pipeline_may_write():
            return library.answer_seconds, library.pipeline_seconds
        return limits.ANSWER_SECONDS, limits.ANSWER_SECONDS

    async def _answer(self, caller: Caller, requests: deque[ParsedRequest]) -> None:
        if len(requests) > 1 and await self._answer_lock_group(caller, requests):
            return
        is_refusing = self._guard.is_refusing
        if is_refusing and self._refuse(caller, requests):
            return
        first = requests.popleft()
        is_group = bool(requests) and not is_refusing and self._is_grouped(first)
        step = await self._begin(caller, first)
        scripts = self._transactions.group_scripts
        if not is_group:  # The fast path for a single command.
            scripts.clear()
            if isinstance(step, PreparedCommand):
                try:
                    (outcome,) = await self._parts.commits.run(caller, [step.unit])
                    step = outcome if isinstance(outcome, RedpaxosError) else step.reply_from(outcome)
                except Exception as failure:
                    step = _error_from(failure)
            if isinstance(first, list) and first[0] in LOCK_COMMANDS:
                self._send_lock_results(caller, [first], [step])
            else:
                self._send(caller, [step] if isinstance(step, bytes) else self._safe_to_retry([step]))
            return
        steps = deque([step])
        while requests and self._is_grouped(requests[0]) and not isinstance(steps[-1], NotDoneError):
            if sum(map(len, filter(None, scripts.values()))) > limits.GROUP_BYTES:
                break
            steps.append(await self._begin(caller, requests.popleft()))
        scripts.clear()
        await self._finish(caller, steps)

    @property
    def _only_listens(self) -> bool:
        return self.greeting.protocol == 2 and bool(self._topics.subscribed)

    async def _answer_lock_group(self, caller: Caller, requests: deque[ParsedRequest]) -> bool:
        """Answer the first requests if they are lock commands that can share a commit.

        Return whether any request was answered.
        """
        if self.greeting.user is None or self._only_listens or self._transactions.is_queueing:
            return False
        if caller.is_overdue:
            return False  # A RENEW that arrived later still has time.
        group = []
        for request in requests:
            if isinstance(request, RefusalError) or request[0] not in LOCK_COMMANDS:
                break
            group.append(request)
        if not group or not self._guard.allows_lock_commands:
            return False
        if len(group) < len(requests) and not caller.ending.done():
            # In a group, a LOCK that loses a race cannot wait, and the work behind it would be refused.
            group = list(takewhile(lambda words: not may_wait(words), group))
        try:
            results = await self._parts.lock_groups.run(caller, group)
        except Exception as failure:
            results = [_error_from(failure)] * len(group)
        for _ in results:
            requests.popleft()
        self._send_lock_results(caller, group[: len(results)], results)
        return bool(results)

    def _send_lock_results(self, caller: Caller, group: list[list[bytes]], results: list[Result]) -> None:
        self._guard.note_locks(group, results)
        # The guard has already handled the commands behind a blocking LOCK: a holder's commands must still run.
        pairs = zip(group, results, strict=True)
        is_new_failure = any(isinstance(result, NotDoneError) and not may_wait(words) for words, result in pairs)
        pairs = zip(group, self._safe_to_retry(results, is_new_failure=is_new_failure), strict=True)
        replies = [self._counted_reply(caller, result, is_timed=words[0] != b"LOCK") for words, result in pairs]
        self._wire.send(b"".join(replies))

    def _send(self, caller: Caller, results: list[Result]) -> None:
        self._wire.send(b"".join([self._counted_reply(caller, result, is_timed=True) for result in results]))

    def _safe_to_retry(
        self, results: list[Result], *, is_new_failure: bool = True, is_overtaken: bool = False
    ) -> list[Result]:
        if self._gone.done():
            return results  # Lock releases behind a failure must still run.
        return self._guard.safe_to_retry(results, is_new_failure=is_new_failure, is_overtaken=is_overtaken)

    def _refuse(self, caller: Caller, requests: deque[ParsedRequest]) -> bool:
        """Answer the first requests if they must not run. Return whether any request was answered."""
        results: list[Result] = []
        while requests:
            refusal = self._refusal_of(requests[0])
            if refusal is None:
                break
            requests.popleft()
            results += self._guard.safe_to_retry([refusal], is_new_failure=False)
        if results:
            self._send(caller, results)
        return bool(results)

    def _refusal_of(self, request: ParsedRequest) -> RedpaxosError | None:
        """Return the error for the next request if it must not run, or None.

        Commands after MULTI are queued as usual. The EXEC is refused instead, and with it the whole transaction.
        """
        if isinstance(request, RefusalError) or self.greeting.user is None:
            return None
        is_exec = request[0] == b"EXEC"
        if self._transactions.is_queueing != is_exec:
            return None
        refusal = self._guard.refusal_of(request[0])
        if refusal is not None and is_exec:
            self._transactions.reset()
        return refusal

    def _is_grouped(self, request: ParsedRequest) -> bool:
        if self.greeting.user is None or self._transactions.is_watching:
            return False
        return isinstance(request, RefusalError) or request[0] in _GROUPED

    async def _begin(self, caller: Caller, request: ParsedRequest) -> _Step:
        """Prepare a command that the embedded Redis runs, or execute any other command directly."""
        error: RedpaxosError
        if isinstance(request, RefusalError):
            error = request
        else:
            self._guard.note_command(request)
            try:
                return await self._handler_for(request[0])(caller, request)
            except Exception as failure:
                error = _error_from(failure)
        self._transactions.has_refused = True
        return error

    async def _finish(self, caller: Caller, steps: deque[_Step]) -> None:
        """Commit the prepared commands in as few transactions as possible, and send each reply as soon as it is due."""
        waiting = [step for step in steps if isinstance(step, PreparedCommand)]
        most_count = len(waiting)
        while steps:
            tried = waiting[:most_count]
            try:
                results = await self._commit(caller, tried) if tried else []
            except Exception as failure:
                results = [_error_from(failure)] * len(tried)
                if isinstance(failure, RejectedError) and len(tried) > 1:
                    results = []
                    most_count = 1  # Only the command at fault gets the error.
            del waiting[: len(results)]
            from_failure = list(dropwhile(lambda result: not isinstance(result, NotDoneError), results))
            if from_failure and not self._gone.done():
                results += [NotDoneError(BEHIND_FAILURE)] * len(waiting)
            replies: list[Result] = []
            while steps and (results or not isinstance(steps[0], PreparedCommand)):
                step = steps.popleft()
                replies.append(results.pop(0) if isinstance(step, PreparedCommand) else step)
            is_overtaken = any(isinstance(result, bytes) for result in from_failure)
            self._send(caller, self._safe_to_retry(replies, is_overtaken=is_overtaken))
            if self._ending.done():
                return
            if replies and steps:
                caller = self._deadlines.resume(caller)

    async def _commit(self, caller: Caller, commands: list[PreparedCommand]) -> list[RedpaxosError | bytes]:
        """Commit a non-empty prefix of the commands, and return their results."""
        outcomes = await self._parts.commits.run(caller, [command.unit for command in commands])
        return [
            outcome if isinstance(outcome, RedpaxosError) else command.reply_from(outcome)
            for command, outcome in zip(commands, outcomes, strict=False)
        ]

    def _counted_reply(self, caller: Caller, result: RedpaxosError | bytes, *, is_timed: bool) -> bytes:
        if is_timed:
            self._counts.record_duration(time.monotonic() - caller.began_at)
        if isinstance(result, bytes):
            self._counts.outcomes["done"] += 1
            return result
        self._counts.outcomes[outcome_of(result)] += 1
        return error_reply(result, awaits_restore=self._parts.store.awaits_restore)

    def _handler_for(self, command: bytes) -> _Handler:
        """Return a command's handler. Raises RefusalError if the command is not allowed in the connection's state."""
        if self.greeting.user is None and command not in _BEFORE_LOGIN:
            raise RefusalError("Authentication required.", "NOAUTH")
        if self._only_listens and command not in _WHILE_SUBSCRIBED:
            allowed = "only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
            raise RefusalError(f"Can't execute '{command.decode().lower()}': {allowed}")
        if self._transactions.is_queueing and command not in _NEVER_QUEUED:
            return self._transactions.queue
        return self._handlers.get(command, self._transactions.run)

    async def _lock(self, caller: Caller, words: list[bytes]) -> bytes:
        if not may_wait(words):
            return await self._parts.locks.lock(caller, words)
        if caller.is_overdue:
            raise NotDoneError(BEHIND_FAILURE)  # Waiting out the outage would delay the rest of the replies.
        wait_seconds = seconds_in(words[4], least=0)
        self._guard.watch(words)
        try:
            reply = await self._parts.locks.lock(caller, words)
        except NotDoneError as error:
            if not caller.ending.done():
                raise
            self._deadlines.exclude_wait(wait_seconds)
            if self._guard.allows_waits:
                raise NotDoneError(WAIT_ENDED) from error
            raise
        finally:
            self._guard.watch(None)
        self._deadlines.exclude_wait(wait_seconds)
        return reply

    async def _unlock(self, caller: Caller, words: list[bytes]) -> bytes:
        return await self._parts.locks.unlock(caller.detached(), words)

    async def _ping(self, caller: Caller, words: list[bytes]) -> bytes:
        if len(words) > 2:
            raise wrong_arity(b"PING")
        if self._only_listens:
            return resp.word_list([b"pong", b"".join(words[1:])])
        self._parts.store.require_connection()
        return resp.bulk(words[1]) if words[1:] else b"+PONG\r\n"

    async def _quit(self, caller: Caller, words: list[bytes]) -> bytes:
        self.has_quit = True
        return resp.OK

    async def _reset(self, caller: Caller, words: list[bytes]) -> bytes:
        self.end()
        self.greeting.reset()
        return b"+RESET\r\n"


def _error_from(failure: Exception) -> RedpaxosError:
    """Convert an exception to the client's error. Log it if it indicates a bug."""
    if isinstance(failure, RedpaxosError):
        return failure
    _log.error("a command failed in the gateway", exc_info=failure, extra={"event": "command_failed"})
    return OutcomeUnknownError("the command failed in the gateway; see the gateway's log", "")
