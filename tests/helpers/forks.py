"""Run `redpaxos` commands quickly, by forking a process that has already imported everything.

Starting Python and importing redpaxos takes half a second of CPU time for each node. tests/cli starts some nodes as
users do.
"""

import atexit
import gc
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from multiprocessing.connection import Connection

from tests.helpers.stores import shrink_journals

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(
    [
        "http.client",
        "redpaxos.actors",
        "redpaxos.cli",
        "redpaxos.cli.actor_process",
        "redpaxos.node",
        "redpaxos.node.monitor",
        "redpaxos.transport.redis.threaded",
        __name__,
    ]
)


class Fork:
    """A running command, with those methods of subprocess.Popen that tests use."""

    stdin = stdout = None

    def __init__(self, arguments, output, errors=None):
        """Start `redpaxos ARGUMENTS`, which writes to these descriptors."""
        # Only this kind of object can carry a file descriptor to the fork.
        outputs = [Connection(os.dup(descriptor), readable=False) for descriptor in (output, errors or output)]
        self._process = _FORKS.Process(target=_run, args=(list(arguments), *outputs, dict(os.environ)), daemon=True)
        self._process.start()
        self.pid = self._process.pid
        for descriptor in outputs:
            descriptor.close()

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        """Wait for the process to exit, unless the test has failed."""
        if error is not None:
            self.kill()
        self.wait()

    def poll(self):
        return self._process.exitcode

    def wait(self, timeout=None):
        self._process.join(timeout)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired("redpaxos", timeout)
        return self._process.exitcode

    def send_signal(self, number):
        if self.poll() is None:
            os.kill(self.pid, number)

    def kill(self):
        self.send_signal(signal.SIGKILL)

    def terminate(self):
        self.send_signal(signal.SIGTERM)


def _run(arguments, output, errors, environment):
    """Do in the fork what `python -m redpaxos` does."""
    # A garbage collection of the inherited modules would make the kernel copy all their memory.
    gc.freeze()
    threading.Thread(target=_end_with_the_tests, daemon=True).start()
    os.setsid()
    for descriptor, standard in ((output, 1), (errors, 2)):
        os.dup2(descriptor.fileno(), standard)
        descriptor.close()
    os.environ.clear()
    os.environ.update(environment)
    sys.argv[1:] = arguments
    shrink_journals()
    from redpaxos.__main__ import main

    try:
        main()
    finally:
        atexit._run_exitfuncs()  # noqa: SLF001 - other processes do so, but not forks.


def _end_with_the_tests():
    multiprocessing.parent_process().join()
    os._exit(1)
