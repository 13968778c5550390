"""Append a producer's values in order, in batches.

One batch is in flight at a time, and the values that arrive meanwhile form the next batch. A retry therefore cannot
change the order, and the values after a failed batch have definitely not been sent.

A batch's id is the producer's id plus the number of the batch's first value. If the log already has that id, all of its
entries are matched against the values, and the next batch starts after them. A producer with the same id and values as
an earlier one thus resumes where that one stopped, even if one of its batches is still in flight.
"""

from collections import deque
from copy import copy
from functools import partial
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from redpaxos.decisions import Decision
from redpaxos.errors import CLOSED, ConflictError, IdUsedError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.paxos.batch import NO_DIGEST, trimmed_value, trimmed_values
from redpaxos.paxos.values import MAX_VALUE_COUNT, Append, Entry, Part
from redpaxos.rpc.commands import feature_of, is_same_json, to_decision
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import Reply

_BATCH_BYTES = 512 * 1024


class _Value(NamedTuple):
    text: bytes
    future: Reply[Decision]


class ProducerQueue:
    """The pending values of one producer. Other threads may only read its public attributes."""

    def __init__(
        self,
        engine: Engine,
        producer_id: str,
        if_last_revision: int | None,
        timeout: float,
        *,
        stream: str = "",
        if_version: int | None = None,
    ) -> None:
        self.values: deque[_Value] = deque()
        self.size_bytes = 0
        self.error: Exception | None = None  # The error of the first value that failed.
        self.progress: Reply[None] = Reply()  # Finished and replaced whenever values leave the queue.
        self._engine = engine
        self._id = producer_id
        self._stream = stream
        # The conditions of the next batch.
        self._if_last_revision = if_last_revision
        self._if_version = if_version
        self._timeout = timeout
        self._batch_bytes = _BATCH_BYTES
        self._committed_count = 0
        self._offered_count = 0  # How many leading values get the error if the current step fails.
        self._entries: deque[Entry] = deque()  # The entries of the last batch that are not yet matched to a value.
        self._matched: list[bytes] = []  # The values of that batch matched so far, including the current one.
        self._task: Reply[None] | None = None
        self._is_abandoned = False

    def add(self, text: bytes, future: Reply[Decision]) -> None:
        """Queue a value. The future receives its entry or error."""
        if self.error is None and self._engine.loop.is_closed:
            self.error = NotDoneError(CLOSED)
        if self.error is not None:
            future.finish(error=self._skipped())
            return
        self.values.append(_Value(text, future))
        self.size_bytes += len(text)
        if self._task is None:
            self._task = self._engine.loop.start(self._run())
            if not self._is_abandoned:
                self._engine.producer_tasks[self._task] = None

    def notify_flushed(self, flushed: Reply[None]) -> None:
        """Finish the reply once all currently queued values have an outcome, and their callbacks have run."""
        if self.values:
            self.values[-1].future.wakers[partial(self._engine.loop.soon, flushed.finish)] = None
        else:
            flushed.finish()

    def abandon(self) -> None:
        """Stop sending batches. Closing the client will not wait for the batch in flight."""
        self._is_abandoned = True
        if self._task is not None:
            self._engine.producer_tasks.pop(self._task, None)

    async def _run(self) -> None:
        try:
            while self.values:
                if not self._entries:
                    self._matched.clear()
                    self._entries.extend(await self._append_batch())
                self._match_entries()
                self._report_progress()
        except Exception as error:
            self._fail(error)
            raise
        finally:
            assert self._task is not None
            self._engine.producer_tasks.pop(self._task, None)
            self._task = None

    async def _append_batch(self) -> tuple[Entry, ...]:
        """Append the first values, and return the entries that the log has under the batch's id."""
        batch_id = f"{self._id}#{self._committed_count + 1}"
        while True:
            texts = self._next_batch()
            self._offered_count = len(texts)
            if self._is_abandoned:
                raise NotDoneError("the producer was interrupted before it sent this value")
            parts = (Part(self._stream, len(texts), self._if_version),) if self._stream else ()
            append = Append(batch_id, texts, is_batch=True, if_last_revision=self._if_last_revision, parts=parts)
            try:
                return await self._engine.append(append, self._timeout, retries_not_done=True)
            except OutcomeUnknownError as error:
                first = self._committed_count + 1
                problem = f"no answer for values {first} to {first + len(texts) - 1}, which may be appended"
                advice = f"to resume, send all values again through a producer with id {self._id}"
                raise self._engine.connection.unknown_outcome(f"{problem}: {advice}", batch_id) from error
            except RejectedError as error:
                release, _ = feature_of(append)
                is_gated = self._engine.connection.release < release
                if len(texts) == 1 or is_gated or isinstance(error, ConflictError):
                    raise
                # The nodes may have a lower size limit. Smaller batches either fit, or isolate the oversized value.
                self._batch_bytes = sum(map(len, texts)) // 2

    def _next_batch(self) -> tuple[bytes, ...]:
        """Return as many of the first values as fit into a batch, and at least one."""
        texts: list[bytes] = []
        size_bytes = 0
        for value in islice(self.values, MAX_VALUE_COUNT):
            size_bytes += len(value.text)
            if texts and size_bytes > self._batch_bytes:
                break
            texts.append(value.text)
        return tuple(texts)

    def _is_trimmed_form(self, stored: bytes) -> bool:
        """Return whether `stored` could be the trimmed form of the next value.

        In a trimmed batch, the values between the first and the last have no digest. The last digest covers them.
        """
        if stored == trimmed_value(self._matched[-1]):
            return True
        return stored == (NO_DIGEST if self._entries else trimmed_values(self._matched)[-1])

    def _match_entries(self) -> None:
        """Match the leading values to their entries.

        Raises IdUsedError if an earlier producer sent a different value, or used a different stream.
        """
        self._offered_count = 1
        while self._entries and self.values:
            entry = self._entries.popleft()
            text, future = self.values[0]
            self._matched.append(text)
            if entry.stream != self._stream:
                raise self._id_used("a different stream for value", entry)
            if not is_same_json(text, entry.value):
                if not self._is_trimmed_form(entry.value):
                    raise self._id_used("a different value", entry)
                entry = replace(entry, value=text)
            decision = to_decision(entry, mine=True)
            self.values.popleft()
            self.size_bytes -= len(text)
            self._committed_count += 1
            if self._if_last_revision is not None:
                self._if_last_revision = entry.revision
            if self._if_version is not None:
                self._if_version = entry.version
            future.finish(decision)

    def _id_used(self, difference: str, entry: Entry) -> IdUsedError:
        problem = f"producer id {self._id!r} was already used with {difference}"
        place = f"number {self._committed_count + 1}, at revision {entry.revision}"
        return IdUsedError(f"{problem} {place}: nothing more was appended", to_decision(entry, mine=False))

    def _fail(self, error: Exception) -> None:
        """Fail the values of the current step with the error, and all later values with NotDoneError."""
        self.error = error
        failed = self.values
        self.values = deque()
        self.size_bytes = 0
        for index, value in enumerate(failed):
            # Each future has its own exception, because raising one adds to its traceback.
            value.future.finish(error=copy(error) if index < self._offered_count else self._skipped())
        self._report_progress()

    def _skipped(self) -> NotDoneError:
        return NotDoneError(f"the value was not sent, because an earlier value of the producer failed ({self.error})")

    def _report_progress(self) -> None:
        progress = self.progress
        self.progress = Reply()
        progress.finish()
