"""A worker without a handler, for a library that pulls its tasks and acknowledges them later."""

from collections.abc import Callable
from time import monotonic

from redpaxos.consumers.backlog import Call
from redpaxos.consumers.load import LOOK_SECONDS
from redpaxos.consumers.worker import Worker
from redpaxos.rpc.futures import Reply, wait_for


class Puller:
    """One run, which joins in the background and outlasts any outage. Any thread may use it, and only wait() blocks.

    Pull a call only when it can begin: the feed has read ahead already, and a call that waited in the library could not
    move to an idle worker. Each call must get one end(), confirm() or release(). Only one thread may pull at a time.
    """

    def __init__(self, worker: Worker, wake: Callable[[], object]) -> None:
        """`wake` is called on any thread once pull() is worth repeating. It must not block."""
        self._wake = wake
        self._is_idle = False  # Whether the dispatcher has yet to call _on_woken().
        self._worker = worker
        self._dispatcher = worker.dispatcher
        worker.outlasts_outages = True
        worker.start()

    def pull(self) -> Call | None:
        """Return the next call, if one can begin now. Raises the error that has ended the run."""
        dispatcher = self._dispatcher
        if dispatcher.failures:
            raise dispatcher.failures[0]
        if self._is_idle or dispatcher.halted.done():
            return None
        self._is_idle = True
        if (call := dispatcher.poll(self._on_woken)) is not None:
            self._is_idle = False
        return call

    def end(self, call: Call, error: Exception | None = None) -> None:
        """Report an outcome, as if a handler had returned or raised it. Unless the call was quick, a commit begins."""
        dispatcher = self._dispatcher
        dispatcher.end(call, error)
        if monotonic() >= call.started_at + LOOK_SECONDS:
            with dispatcher.lock:
                dispatcher.needs_commit = True
                dispatcher.notify()

    def confirm(self, call: Call) -> Reply[bool]:
        """Report a success in advance. The reply is True once no worker can get the entry again.

        It is False if this worker has lost its claim first. The call must then not be made.
        """
        receipt: Reply[bool] = Reply()
        receipt.wakers[self._wake] = None
        self._dispatcher.confirm(call, receipt)
        return receipt

    def excuse(self, call: Call) -> None:
        """Note that a call waits in the library after all, so that no death of this worker counts against it."""
        self._dispatcher.excuse(call)

    def release(self, call: Call) -> None:
        """Return a call without counting it as an attempt."""
        self._dispatcher.take_over(call)
        self._dispatcher.withdraw(call)

    def stop(self) -> None:
        """Leave the shards to the other workers, and end the run once each call has its outcome."""
        self._dispatcher.stopped.finish()

    def wait(self, seconds: float) -> bool:
        """After stop(), wait for the last commit. Return whether the run has ended."""
        return wait_for(self._worker.ended, seconds)

    def _on_woken(self) -> None:
        self._is_idle = False
        self._wake()
