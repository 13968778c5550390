"""Refuse to start a node in a uWSGI process that cannot run one.

By default uWSGI loads the application once, and forks its workers from that process without Python's knowledge. A
worker that is forked while a thread of the node has the GIL hangs. --py-call-uwsgi-fork-hooks is not enough: at a
reload the master closes all descriptors while the node still runs. The node might then write to the wrong file.
"""

import os
import sys
from typing import Any

from redpaxos.protocol.errors import ConfigurationError


def check_uwsgi() -> None:
    """Raise ConfigurationError, naming the options to set, if this is a uWSGI process that cannot run a node."""
    # uWSGI puts this module into each of its interpreters.
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "has_threads"):
        return
    problems = []
    if not uwsgi.has_threads:
        problems.append("without threads, so set --enable-threads")
    if _forks_workers(uwsgi):
        problems.append("in the process that forks the workers, so set --lazy-apps")
    if problems:
        raise ConfigurationError(f"under uWSGI a node cannot run {', nor '.join(problems)}")


def _forks_workers(uwsgi: Any) -> bool:
    """Return whether uWSGI will fork its workers from this process."""
    if uwsgi.masterpid():
        return bool(uwsgi.masterpid() == os.getpid())
    # Without a master, the process that loads the application forks the other workers, and then becomes the first.
    return bool(uwsgi.worker_id() == 0 and uwsgi.numproc > 1)
