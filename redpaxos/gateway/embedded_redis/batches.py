"""Send computations to the embedded Redis in batches, and replace a server that fails.

A computation is sent immediately if the server is idle; otherwise it joins the next batch. If the server hangs or
crashes, the culprit is unknown, so each computation of the batch is retried alone. A computation that still fails is
rejected.
"""

import asyncio
import logging
import time
from collections import deque
from dataclasses import dataclass

from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.gateway import limits, resp
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.embedded_redis.computation import SECTION_COUNT, Computation, Computed, UnexpectedOutputError
from redpaxos.gateway.embedded_redis.process import EmbeddedRedisProcess, Section
from redpaxos.gateway.refusals import RefusalError

_log = logging.getLogger("redpaxos.gateway")

_BATCH_COUNT = 64
_BATCH_BYTES = 64 * 1024
_COMPILED_COUNT = 500
"""Redis 7 caches every script that it has run, so the cache is flushed after this many scripts, or _COMPILED_BYTES."""
_COMPILED_BYTES = 8 * 1024 * 1024
_RESTART_SECONDS = 1.0
_WATCHDOG_SECONDS = 0.02
"""The interval of the watchdog timer while there is work. A timer for each computation would slow commands down."""
_FORGET_SCRIPTS = resp.word_list([b"SCRIPT", b"FLUSH"])


@dataclass(slots=True)
class _Job:
    computation: Computation
    result: asyncio.Future[Computed]
    deadline: float
    is_grouped: bool
    runs_alone: bool = False
    outputs: slice | None = None  # Its range within the outputs of its batch.


class EmbeddedRedis:
    """One gateway's embedded Redis, across restarts of the server process."""

    def __init__(self, program: str, counts: GatewayCounts) -> None:
        self._program = program
        self._counts = counts
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[_Job] = deque()
        self._batch: list[_Job] = []  # Empty while the server is idle.
        self._sent_at = 0.0  # When the batch was sent.
        self._watchdog: asyncio.TimerHandle | None = None  # None if the last check found no work.
        self._replacing: asyncio.Task[None] | None = None
        self._process: EmbeddedRedisProcess | None = None  # None while it is being replaced.
        # The state of the current process:
        self._protocol = 2
        self._compiled: set[bytes] = set()
        self._compiled_bytes = 0

    @property
    def is_up(self) -> bool:
        """Whether a server is running."""
        return self._process is not None

    async def start(self) -> None:
        """Start a server. Raises NotDoneError if that fails."""
        process = EmbeddedRedisProcess(self._on_response, self._replace)
        await process.start(self._program)
        self._process = process
        self._protocol = 2
        self._compiled = set()
        self._compiled_bytes = 0
        self._send_batch()

    def close(self) -> None:
        """Stop the server permanently."""
        if self._replacing is not None:
            self._replacing.cancel()
        if self._watchdog is not None:
            self._watchdog.cancel()
        self._end_process()

    async def compute(self, computation: Computation, deadline: float) -> Computed:
        """Return a computation's result. Raises RefusalError if it fails, and NotDoneError at the deadline."""
        result = self.submit(computation, deadline, is_grouped=False)
        self.flush()
        return await result

    def submit(self, computation: Computation, deadline: float, *, is_grouped: bool) -> asyncio.Future[Computed]:
        """Queue a computation for flush(), and return a future of its result.

        If the server fails, a grouped computation fails with a plain RejectedError, and its connection retries one
        command at a time. Otherwise one connection could pipeline scripts that never finish, and all of them would run
        before the commands of other connections.
        """
        job = _Job(computation, self._loop.create_future(), deadline, is_grouped)
        self._waiting.append(job)
        return job.result

    def flush(self) -> None:
        """Start the queued computations."""
        self._send_batch()
        if self._watchdog is None:
            self._watchdog = self._loop.call_later(_WATCHDOG_SECONDS, self._check_timeouts, time.monotonic())

    def _check_timeouts(self, previous_check_at: float) -> None:
        """Restart a server that takes too long, and fail each computation whose deadline is before the next check."""
        now = time.monotonic()
        # Use the previous check's time: the loop has read its sockets since, so a gateway pause aborts no script.
        if self._batch and previous_check_at - self._sent_at > limits.SCRIPT_SECONDS:
            self._replace(f"it ran for more than {limits.SCRIPT_SECONDS} s")
        jobs = [job for job in (*self._batch, *self._waiting) if not job.result.done()]
        for job in jobs:
            if job.deadline < now + _WATCHDOG_SECONDS:
                _fail(job, NotDoneError("the gateway's embedded Redis did not run the command in time"))
        has_work = self._batch or jobs
        self._watchdog = self._loop.call_later(_WATCHDOG_SECONDS, self._check_timeouts, now) if has_work else None

    def _send_batch(self) -> None:
        """Send the next batch, if the server is idle."""
        if self._batch or self._process is None:
            return
        commands: list[bytes] = []
        size_bytes = 0
        while self._waiting and len(self._batch) < _BATCH_COUNT and size_bytes < _BATCH_BYTES:
            job = self._waiting.popleft()
            if job.result.done():
                continue  # It has timed out.
            commands += self._preface_for(job.computation)
            request = job.computation.request()
            job.outputs = slice(len(commands), len(commands) + len(request))
            commands += request
            size_bytes += sum(map(len, request))
            self._batch.append(job)
            if job.runs_alone:  # Such jobs are first in the queue, so this batch has no other.
                break
        if self._batch:
            self._process.ask(commands, SECTION_COUNT * len(self._batch))
            self._sent_at = time.monotonic()

    def _preface_for(self, computation: Computation) -> list[bytes]:
        """Return the commands that prepare the server for a computation."""
        commands = []
        if computation.protocol != self._protocol:
            self._protocol = computation.protocol
            commands.append(resp.word_list([b"HELLO", b"%d" % self._protocol]))
        if len(self._compiled) > _COMPILED_COUNT or self._compiled_bytes > _COMPILED_BYTES:
            self._compiled = set()
            self._compiled_bytes = 0
            commands.append(_FORGET_SCRIPTS)
        for script in computation.scripts:
            if script not in self._compiled:
                self._compiled.add(script)
                self._compiled_bytes += len(script)
        return commands

    def _on_response(self, outputs: list[bytes], sections: list[Section]) -> None:
        """Resolve each computation of the batch, and send the next batch."""
        for number, job in enumerate(self._batch):
            assert job.outputs is not None
            loading, running = sections[SECTION_COUNT * number : SECTION_COUNT * (number + 1)]
            try:
                result = job.computation.result(outputs[job.outputs], loading, running)
            except RefusalError as error:
                _fail(job, error)
            except UnexpectedOutputError as error:
                self._replace(str(error))
                return
            else:
                if result is not None and not job.result.done():
                    job.result.set_result(result)
        self._queue_batch_again()
        self._send_batch()

    def _queue_batch_again(self) -> None:
        """Finish the batch, and requeue its unresolved computations at the front."""
        self._waiting.extendleft(job for job in reversed(self._batch) if not job.result.done())
        self._batch = []

    def _replace(self, reason: str) -> None:
        """Kill a server that has failed, and start another."""
        _log.warning("restarting the embedded Redis: %s", reason, extra={"event": "calculator_replaced"})
        self._counts.calculator_restarts += 1
        self._end_process()
        for job in self._batch:
            # A plain command gets a second chance, because the server may have been killed from outside.
            is_to_blame = len(self._batch) == 1 and (job.runs_alone or job.computation.scripts)
            if job.is_grouped:
                _fail(job, RejectedError(reason))
            elif is_to_blame:
                _fail(job, RefusalError(f"the command was stopped, and has changed nothing: {reason}"))
            job.runs_alone = True
        self._queue_batch_again()
        self._replacing = self._loop.create_task(self._start_again())

    async def _start_again(self) -> None:
        while self._process is None:
            try:
                await self.start()
            except NotDoneError as error:
                _log.error("%s", error, extra={"event": "no_calculator"})
                await asyncio.sleep(_RESTART_SECONDS)

    def _end_process(self) -> None:
        if self._process is not None:
            self._process.close()
            self._process = None


def _fail(job: _Job, error: RejectedError | NotDoneError) -> None:
    """Fail a job with this error, unless it is already done."""
    if not job.result.done():
        job.result.set_exception(error)
