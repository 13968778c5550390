"""Run an application's servers beside a cluster, each with a log in its directory."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress


@contextmanager
def serving(cluster, directory, module, *arguments, **variables):
    """Run a module that finds the cluster through its environment. Kill it with its children at the end."""
    variables |= {"REDPAXOS_CLUSTER": cluster.name, "REDPAXOS_REDIS": cluster.server.url, "HOME": str(directory)}
    command = [sys.executable, "-m", module, *arguments]
    options = {"cwd": directory, "env": os.environ | variables, "stderr": subprocess.STDOUT, "start_new_session": True}
    with (directory / f"{module}.log").open("w") as log, subprocess.Popen(command, stdout=log, **options) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def celery_worker(cluster, directory, *options, **variables):
    """Run a worker with one child for the module `tasks`."""
    arguments = ("-A", "tasks", "worker", "--concurrency=1", "--loglevel=INFO", "--without-mingle", *options)
    return serving(cluster, directory, "celery", *arguments, **variables)
