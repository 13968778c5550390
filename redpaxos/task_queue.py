"""A queue of Celery or Dramatiq: one stream, and an unordered consumer whose workers pull its messages.

A message is stored as it is if it is a JSON object, and otherwise as a string in Base64.
"""

import math
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from time import monotonic
from typing import Any
from uuid import uuid4
from weakref import WeakKeyDictionary

from msgspec import Raw

from redpaxos.client import Client, delays
from redpaxos.client.shared import Cluster, client_of
from redpaxos.consumers.job import RUNNING_COUNT, Job, checked_options
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.puller import Puller
from redpaxos.consumers.worker import Worker
from redpaxos.decisions import Decision, to_datetime
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.machines.kv.consumers import SHARD_COUNT, Record, Shard
from redpaxos.protocol.headers import bare
from redpaxos.rpc.arguments import to_json
from redpaxos.rpc.futures import CLIENT_TIMEOUT, TIMEOUT_SECONDS, Reply
from redpaxos.rpc.log_reader import LogReader
from redpaxos.support.queue_names import consumer_name, queue_stream

STOP_SECONDS = 10.0
"""How long a stopping worker waits for its last commit."""
# A commit's outcome must outlast its claim, or a worker could not tell whether to start a task that it has confirmed.
_OUTCOME_SECONDS = 3600.0
_DECLARE_SECONDS = 1.0  # A sender looks for the consumer this often, because an operator may have deleted it.
_RETRY_SECONDS = 0.5
_declared_at: WeakKeyDictionary[Client, dict[str, float]] = WeakKeyDictionary()


def message_of(stored: bytes) -> bytes:
    """Return the message that an entry's value stands for. Raises ValueError for some that stand for none."""
    value = bare(stored)
    return b64decode(value[1:-1], validate=True) if value.startswith(b'"') else value


def _value_of(message: bytes) -> Raw | str:
    with suppress(RejectedError):
        if message.startswith(b"{"):
            return Raw(to_json(Raw(message)))
    return b64encode(message).decode()


class TaskQueue:
    """One queue in a cluster. Creating this object sends nothing."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.client = client_of(cluster)
        self.name = consumer_name(name)
        self.stream = queue_stream(self.name)
        self._keys = ConsumerKeys(self.client.kv, self.name)

    def send(
        self, message: bytes, *, timeout: float = CLIENT_TIMEOUT, id: str | None = None, **timing: Any
    ) -> str | None:
        """Store a message on a majority of the disks. With `delay` or `at`, return the status of the proposal.

        Without a time limit, this also outlasts the refusals that come at once, such as that of a full disk.
        """
        own_id = id or uuid4().hex
        while True:
            try:
                return self._send(message, own_id, timeout, timing)
            except NotDoneError, OutcomeUnknownError:
                if timeout < math.inf:
                    raise
            self._keys.thread.pause(_RETRY_SECONDS)  # This raises once the client is closed.

    def _send(self, message: bytes, id: str, timeout: float, timing: dict[str, Any]) -> str | None:
        declared_at = _declared_at.setdefault(self.client, {})
        if monotonic() >= declared_at.get(self.name, -math.inf) + _DECLARE_SECONDS:
            self.declare(timeout)
            declared_at[self.name] = monotonic()
        outcome = self.client.propose(_value_of(message), id=id, stream=self.stream, timeout=timeout, **timing)
        return str(outcome.status) if timing else None

    def sent_with(self, id: str) -> bytes | None:
        """Return the message with an id that is in use, or None if it is trimmed or erased."""
        if value := delays.waiting_value(self.client.kv, id, TIMEOUT_SECONDS):
            return message_of(value)
        found = self.client.lookup(id)
        if found.revision is None or found.trimmed:
            return None
        entry = next(self.client.log(found.revision, limit=1))
        return None if entry.is_erased else message_of(entry.json)

    def declare(self, timeout: float = CLIENT_TIMEOUT) -> None:
        """Create the consumer if it is missing, so that retention waits for it. A deleted queue starts empty."""
        client = self.client
        if self._keys.exists(timeout):
            return
        is_new = not client.stream(self.stream).last_version(timeout=timeout)
        start = client.first_revision(timeout=timeout) if is_new else client.end_revision(timeout=timeout)
        self._keys.create(Record(self.stream, [Shard(start)] * SHARD_COUNT, True, seeks_start=is_new), timeout)

    def join(self, ttl: float, wake: Callable[[], object]) -> Puller:
        """Start a worker, whose messages move to the others if it is silent for `ttl` seconds."""
        keys = self.client.consumer(self.name, ttl=ttl)._keys  # noqa: SLF001
        keys.commit_store = self.client._store(_OUTCOME_SECONDS)  # noqa: SLF001
        options = checked_options(
            prefix=self.stream, unordered=True, concurrency=RUNNING_COUNT, follow=True, can_interrupt=False
        )
        return Puller(_QueueWorker(self, Job(keys, LogReader(keys.thread), options, TIMEOUT_SECONDS)), wake)

    def drain(self, take: Callable[[bytes, datetime | None], object]) -> int:
        """Remove all but the parked messages, each after `take(message, due)` has returned, and return how many.

        This works beside other workers, and then waits until they have acknowledged their messages.
        """
        taken: set[str] = set()

        def take_entry(entry: Decision) -> None:
            if entry.id not in taken:  # A delayed message may have become due just before it was cancelled.
                take(message_of(entry.json), None)
                taken.add(entry.id)

        self.declare()
        for due, delayed_id, held in delays.waiting_values(self.client.kv, TIMEOUT_SECONDS):
            if held.stream == self.stream:
                take(message_of(held.value), to_datetime(due))
                taken.add(delayed_id)
                self.client.cancel(delayed_id)
        consumer = self.client.consumer(self.name)
        consumer.run(take_entry, prefix=self.stream, unordered=True, follow=False, retry_parked=None, fail_fast=True)
        return len(taken)

    def purge(self) -> int:
        """Drop all messages, and return how many."""
        return self.drain(lambda *_: None) + self.client.consumer(self.name).skip_all()

    def is_empty(self) -> bool:
        """Return whether each message, including the delayed ones, is acknowledged or parked."""
        self.declare()
        stream = self.client.stream(self.stream)
        version = stream.last_version()
        position = self._keys.read(TIMEOUT_SECONDS)[0].record.position
        if delays.waiting_ids(self.client.kv, self.stream, TIMEOUT_SECONDS):
            return False
        is_passed = next(self.client.log(position, prefix=self.stream, limit=1), None) is None
        return is_passed and version == stream.last_version()


class _QueueWorker(Worker):
    """A worker that creates its consumer as a sender would."""

    def __init__(self, queue: TaskQueue, job: Job) -> None:
        super().__init__(job, Reply(), TIMEOUT_SECONDS)
        self._queue = queue  # A shared client is closed once nothing refers to it.

    def _create(self, *_: Any) -> None:
        self._queue.declare()
