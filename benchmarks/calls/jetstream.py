"""The equivalent calls on JetStream, which has no lock. Its client has only an asyncio interface."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

import nats
from msgspec.json import encode

from benchmarks.calls import APPEND, BLOCKING, DELAY, PROPOSE, PUT
from benchmarks.calls.callers import DELAY_SECONDS, TIMEOUT_SECONDS, Caller, Callers
from benchmarks.measuring import Job, Sample


class JetStreamLoad:
    """A connection to the leader of each stream: the log, the schedules and the bucket."""

    def __init__(self, log_url: str, schedules_url: str, bucket_url: str, sizes: str) -> None:
        self._callers = Callers(sizes)
        run = self._callers.runner.run
        self._connections = [run(nats.connect(url)) for url in (log_url, schedules_url, bucket_url)]
        self._log, self._schedules, buckets = (each.jetstream(timeout=TIMEOUT_SECONDS) for each in self._connections)
        self._bucket = run(buckets.key_value("customers"))

    def run(self, job: Job) -> Sample:
        """Run a job. Threads share one event loop."""
        call = {PROPOSE: self._publish, APPEND: self._append, DELAY: self._schedule, PUT: self._put}[job.load]
        if job.style != BLOCKING:
            return self._callers.in_tasks(job, call)
        loop = self._callers.runner.get_loop()

        def from_thread(caller: Caller) -> Any:
            return asyncio.run_coroutine_threadsafe(call(caller), loop).result()

        with ThreadPoolExecutor(1) as pool:
            return loop.run_until_complete(loop.run_in_executor(pool, self._callers.in_threads, job, from_thread))

    def close(self) -> None:
        """Close the connections."""
        with self._callers.runner as runner:
            for connection in self._connections:
                runner.run(connection.close())

    async def _publish(self, caller: Caller) -> None:
        subject = f"customer.{next(self._callers.customers)}"
        await self._log.publish(subject, encode(next(caller.orders)), headers={"Nats-Msg-Id": caller.new_id()})

    async def _append(self, caller: Caller) -> None:
        headers = {"Nats-Msg-Id": caller.new_id(), "Nats-Expected-Last-Subject-Sequence": str(caller.version)}
        answer = await self._log.publish(f"customer.{caller.name}", encode(next(caller.orders)), headers=headers)
        caller.version = answer.seq

    async def _schedule(self, caller: Caller) -> None:
        name = caller.new_id()
        due_at = datetime.now(UTC) + timedelta(seconds=DELAY_SECONDS)
        headers = {
            "Nats-Msg-Id": name,
            "Nats-Schedule": f"@at {due_at.isoformat()}",
            "Nats-Schedule-Target": f"due.{next(self._callers.customers)}",
        }
        await self._schedules.publish(f"schedule.{name}", encode(next(caller.orders)), headers=headers)

    async def _put(self, caller: Caller) -> None:
        await self._bucket.put(f"customer.{next(self._callers.customers)}", encode(next(caller.orders)))
