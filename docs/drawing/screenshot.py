"""Take docs/page.png, the picture of the status page: `python -m docs.drawing.screenshot`.

It needs redis-server and Chromium on the PATH. The temporary cluster has six actors, two workers and a light load.
"""

import json
import shutil
import socket
import subprocess
import sys
from base64 import b64decode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread
from time import monotonic, sleep
from typing import Any

import redpaxos
from redpaxos.cli.demo.stage import ACCEPTORS, ACTORS, LEARNER

PICTURE = Path(__file__).resolve().parent.parent / "page.png"
_WIDTH = 1200
# The page draws its charts from the values that it has polled, so the browser must show it for a while.
_SHOWN_SECONDS = 20
# The page reads the log's end and the consumer's position at different times, so they agree only after a pause.
_PAUSE_SECONDS = 6
# Chromium reads DevTools commands from descriptor 3, and replies on 4. Its sandbox does not start as root.
_BROWSER = (
    "exec chromium --headless --no-sandbox --hide-scrollbars --user-data-dir=browser --remote-debugging-pipe "
    "'--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' 3<&0 4>&1 >/dev/null 2>&1"
)


class _Tab:
    """One tab of a browser, driven through the DevTools protocol."""

    def __init__(self, browser: subprocess.Popen[bytes]) -> None:
        assert browser.stdin
        assert browser.stdout
        self._commands, self._replies = browser.stdin, browser.stdout
        self._session: dict[str, str] = {}
        target = self.call("Target.createTarget", url="about:blank")
        self._session = self.call("Target.attachToTarget", flatten=True, **target)

    def call(self, method: str, **parameters: object) -> Any:
        """Send a command and return its result, skipping the events before it."""
        command = {"id": 1, "method": method, "params": parameters, **self._session}
        self._commands.write(json.dumps(command).encode() + b"\0")
        self._commands.flush()
        while "id" not in (message := self._receive()):
            pass
        return message["result"]

    def _receive(self) -> Any:
        text = bytearray()
        while (byte := self._replies.read(1)) not in (b"\0", b""):
            text += byte
        return json.loads(text)


def main() -> None:
    """Start a cluster, and photograph the page of its learner after a client has appended orders."""
    for program in ("chromium", "redis-server"):
        if not shutil.which(program):
            sys.exit(f"{program} is not on the PATH")
    with TemporaryDirectory(ignore_cleanup_errors=True) as directory, ExitStack() as stack:
        # The browser starts first, because its start-up could slow the nodes enough to cause an election.
        tab = _Tab(stack.enter_context(_running(directory, "sh", "-c", _BROWSER)))
        redis_port, page_address = _free_port(), f"127.0.0.1:{_free_port()}"
        url = f"redis://127.0.0.1:{redis_port}"
        stack.enter_context(_running(directory, "redis-server", "--bind", "127.0.0.1", "--port", str(redis_port)))
        for name, role in ACTORS.items():
            options = ["--cluster", "demo", "--redis", url, "--members", ",".join(ACCEPTORS), "--log-level", "error"]
            if name == LEARNER:
                options += ["--http", page_address]
            command = [sys.executable, "-m", "redpaxos", "actor", "run", role, name, *options]
            stack.enter_context(_running(directory, *command))
        cluster = stack.enter_context(redpaxos.connect(url, cluster="demo", timeout=30))
        cluster.propose("opened")
        for _ in range(2):
            stack.enter_context(_working(cluster.consumer("kitchen")))

        tab.call("Emulation.setDeviceMetricsOverride", width=_WIDTH, height=600, deviceScaleFactor=1, mobile=False)
        tab.call("Page.navigate", url=f"http://{page_address}/")
        _append_orders(cluster, _SHOWN_SECONDS)
        sleep(_PAUSE_SECONDS)
        picture = tab.call("Page.captureScreenshot", captureBeyondViewport=True)
        PICTURE.write_bytes(b64decode(picture["data"]))


def _append_orders(cluster: redpaxos.Client, seconds: float) -> None:
    deadline = monotonic() + seconds
    while monotonic() < deadline:
        cluster.stream("customer/ann").append("placed", "paid")
        sleep(0.05)


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextmanager
def _working(consumer: redpaxos.Consumer) -> Iterator[None]:
    worker = Thread(target=lambda: consumer.run(lambda entry: None, prefix="customer/"))
    worker.start()
    try:
        yield
    finally:
        consumer.stop()
        worker.join()


@contextmanager
def _running(directory: str, *command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.terminate()


if __name__ == "__main__":
    main()
