"""The library's threads, beside gevent. tests/node/serve/test_serve.py has whole programs."""

import subprocess
import sys
import threading
from types import ModuleType

import pytest

from redpaxos.support.threads import start_thread


@pytest.mark.parametrize("begun", [["gevent"], ["gevent", "greenlet"]])
def test_a_thread_runs_while_another_one_imports_gevent(monkeypatch, begun):
    monkeypatch.delitem(sys.modules, "greenlet", raising=False)
    for name in begun:
        monkeypatch.setitem(sys.modules, name, ModuleType(name))
    has_run = threading.Event()
    start_thread("early", has_run.set).join()
    assert has_run.is_set()


LATE_THREAD = """
from redpaxos.support.threads import start_thread

class Late:
    def __del__(self, start_thread=start_thread):
        start_thread("late", print)

late = Late()
"""


def test_starting_a_thread_at_interpreter_shutdown_fails_instead_of_hanging():
    ended = subprocess.run([sys.executable, "-c", LATE_THREAD], capture_output=True, text=True, timeout=60, check=True)
    assert "at interpreter shutdown" in ended.stderr
