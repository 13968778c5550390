"""Run the jobs of replicated classes outside the actor: each class on a thread of its own."""

import queue
import threading
from collections.abc import Callable

from redpaxos.actors.incoming.mailbox import Failure, LocalDelivery, Mailbox
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.local import RunJob

StartThread = Callable[[str, Callable[[], object]], threading.Thread]
"""Starts a daemon thread with this name and this body."""

# An idle thread ends within this time. One that is in a method is left to end by itself.
_JOIN_SECONDS = 0.05


class ClassThreads:
    """The threads of one actor's classes. Each begins with its first job."""

    def __init__(self, node: str, mailbox: Mailbox, start_thread: StartThread | None) -> None:
        """Without `start_thread`, jobs run on the caller's thread."""
        self._node = node
        self._mailbox = mailbox
        self._start_thread = start_thread
        self._jobs: dict[str, queue.SimpleQueue[RunJob | None]] = {}
        self._threads: list[threading.Thread] = []

    def run(self, job: RunJob) -> None:
        """Have the job run, and its outcome put into the actor's mailbox."""
        if job.machine in self._jobs or self._start(job.machine):
            self._jobs[job.machine].put(job)
        else:
            self._finish(job)

    def stop(self) -> None:
        """End the threads, without waiting for a method that hangs."""
        for jobs in self._jobs.values():
            jobs.put(None)
        for thread in self._threads:
            thread.join(_JOIN_SECONDS)

    def _start(self, machine: str) -> bool:
        """Start the thread of a class, and return whether that was possible."""
        if self._start_thread is None:
            return False
        jobs = queue.SimpleQueue[RunJob | None]()
        try:
            self._threads.append(self._start_thread(f"class-{machine}-{self._node}", lambda: self._serve(jobs)))
        except RuntimeError:  # Python 3.12 starts no thread at exit, when a node may still serve.
            return False
        self._jobs[machine] = jobs
        return True

    def _serve(self, jobs: queue.SimpleQueue[RunJob | None]) -> None:
        while job := jobs.get():
            try:
                self._finish(job)
            except Exception as error:
                # The runner catches all that the user's code raises, so this is a fault of the node.
                self._mailbox.put_local(Failure(error))

    def _finish(self, job: RunJob) -> None:
        self._mailbox.put_local(LocalDelivery(LOG, job.work()))
