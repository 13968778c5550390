"""The commands of docs/development.md run, and each save of the handler reloads the worker."""

import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import redpaxos
from tests.helpers.cluster import eventually
from tests.helpers.servers import RedisServer
from tests.project.manual.pages import blocks
from tests.project.manual.reader import WRITTEN_URL

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.timeout(900)]

SECONDS = 120
(SHOP,) = (block.text for block in blocks("README.md") if block.argument == "shop.py")
# Its call lasts until the test creates a file.
SLOW_SHOP = f"""import os, time
{SHOP}        while not os.path.exists("done"):
            time.sleep(0.05)
"""
ADDED_OPTIONS = {
    # A wait for the predecessor's lease would outlast the test, and a busy machine cannot cut a shutdown short.
    "consumer run": f"--ttl 3600 --stop-timeout 600 --timeout {SECONDS}",
    "redpaxos propose": f"--timeout {SECONDS}",
    # It then says when it has begun to watch.
    "watchfiles": "--verbose",
}
# If the tests run in the background, they ignore SIGINT. A terminal's job does not.
AS_A_JOB = "import os, signal, sys; signal.signal(signal.SIGINT, signal.SIG_DFL); os.execvp('bash', sys.argv[1:])"


class Developer:
    """Types the page's commands, and edits shop.py."""

    def __init__(self, directory, url, held):
        self.project = directory / "project"
        self.project.mkdir()
        self._output = directory / "output"
        self._held = held
        script = "".join(block.text for block in blocks("docs/development.md")).replace(WRITTEN_URL, url)
        for words, options in ADDED_OPTIONS.items():
            script = script.replace(words, f"{words} {options}")
        self._export, self.node, self.watcher, self._order = script.replace("\\\n", "").splitlines()
        ours = {name: value for name, value in os.environ.items() if not name.startswith("REDPAXOS_")}
        ours.pop("PYTHONUNBUFFERED", None)  # With it, a log line can split the line of a print().
        self._environment = ours | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{ours['PATH']}"}

    def start(self, command):
        """Start a command in a process group of its own, as an interactive shell does."""
        words = [sys.executable, "-c", AS_A_JOB, "bash", "-c", f"{self._export}\nexec {command.removesuffix(' &')}"]
        with self._output.open("ab") as output:
            process = subprocess.Popen(
                words, cwd=self.project, env=self._environment, stdout=output, stderr=output, process_group=0
            )
        self._held.enter_context(process)
        self._held.callback(kill_group, process)
        return process

    def order(self, item):
        subprocess.run(["bash", "-c", self._order.replace("tea", item)], env=self._environment, check=True)

    def save(self, source):
        """Replace shop.py in one step, so that no starting worker reads half of it."""
        (self.project / "draft").write_text(source)
        (self.project / "draft").rename(self.project / "shop.py")

    def printed(self):
        return self._output.read_text(errors="replace")

    def await_text(self, text, count=1):
        eventually(lambda: self.printed().count(text) >= count, SECONDS)


def kill_group(process):
    if process.poll() is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def test_a_save_reloads_the_worker_without_a_repeat_or_a_wait(tmp_path):
    with RedisServer() as server, ExitStack() as held:
        developer = Developer(tmp_path, server.url, held)
        developer.save(SLOW_SHOP)
        developer.start(developer.node)
        watcher = developer.start(developer.watcher)
        developer.await_text("watcher: ")
        developer.await_text("kitchen of cluster dev is up")
        developer.order("tea")
        developer.await_text("cooking tea")

        # Each version has another size, or Python could take the bytecode of one from the same second.
        developer.save(SHOP.replace("cooking", "frying"))
        developer.await_text("kitchen is stopping")
        (developer.project / "done").touch()
        developer.await_text("kitchen of cluster dev is up", 2)
        developer.order("egg")
        developer.await_text("frying egg")

        developer.save("def broken(:\n")
        developer.await_text("SyntaxError")
        developer.order("pie")
        developer.save(SHOP.replace('"item"', '"dish of the day"'))
        developer.await_text("has parked stream 'customer/ann'")
        developer.save(SHOP.replace("cooking", "slow-baking"))
        developer.await_text("slow-baking pie")
        with redpaxos.connect(server.url, cluster="dev", timeout=SECONDS) as client:
            eventually(lambda: not client.consumer("kitchen").status().parked, SECONDS)

        os.killpg(watcher.pid, signal.SIGINT)
        watcher.wait(SECONDS)
    assert re.findall(r"\w+ing (?:tea|egg|pie)\b", developer.printed()) == ["cooking tea", "frying egg", "baking pie"]
