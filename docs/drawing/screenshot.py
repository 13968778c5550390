"""Take docs/page.png, the picture of the status page: `python -m docs.drawing.screenshot`.

It needs redis-server and Chromium on the PATH. The temporary cluster has six actors, a few workers and a light load.
"""

import logging
import math
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event, Thread
from time import monotonic
from typing import Any

from playwright.sync_api import sync_playwright

import redpaxos
from redpaxos.cli.demo.stage import ACCEPTORS, ACTORS, LEARNER
from redpaxos.task_queue import TaskQueue

PICTURE = Path(__file__).resolve().parent.parent / "page.png"
_WIDTH = 1280
# The page draws its charts from the values that it has polled, so the browser must show it for a while.
_SHOWN_SECONDS = 40
_QUEUE = "celery.0.mails"


def main() -> None:
    """Start a cluster, and photograph the page of its learner while a client appends orders."""
    for program in ("chromium", "redis-server"):
        if not shutil.which(program):
            sys.exit(f"{program} is not on the PATH")
    logging.getLogger("redpaxos").setLevel(logging.CRITICAL)
    with TemporaryDirectory(ignore_cleanup_errors=True) as directory, ExitStack() as stack:
        # The browser starts first, because its start-up could slow the nodes enough to cause an election.
        browser = stack.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(viewport={"width": _WIDTH, "height": 600})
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
        queue = TaskQueue(cluster, _QUEUE)
        queue.declare()
        for _ in range(2):
            stack.enter_context(_working(cluster.consumer("kitchen"), lambda entry: None, prefix="customer/"))
        stack.enter_context(_working(cluster.consumer("billing"), _bill, prefix="invoice/"))
        stack.enter_context(_working(cluster.consumer(_QUEUE), lambda entry: None, prefix=queue.stream, unordered=True))
        cluster.append_to_streams({"invoice/1017": ["declined", "sent", "paid"], "invoice/1042": ["later", "sent"]})
        for number in range(12):
            cluster.propose("remind", id=f"reminder/{number}", delay=3600)

        stop = Event()
        load = Thread(target=_append_orders, args=[cluster, queue, stop])
        load.start()
        stack.callback(load.join)
        stack.callback(stop.set)
        page.goto(f"http://{page_address}/")
        page.wait_for_timeout(1000 * _SHOWN_SECONDS)
        # The picture ends below the nodes.
        height = page.evaluate("document.querySelector('#log').offsetTop - 4")
        page.screenshot(path=PICTURE, full_page=True, clip={"x": 0, "y": 0, "width": _WIDTH, "height": height})


def _bill(entry: redpaxos.Decision) -> None:
    if entry.value == "declined":
        raise redpaxos.GiveUp("the card is declined")
    if entry.value == "later":
        raise redpaxos.Retry(after=3600)


def _append_orders(cluster: redpaxos.Client, queue: TaskQueue, stop: Event) -> None:
    """Append in waves, so that the charts have a shape."""
    while not stop.wait(0.1):
        cluster.stream("customer/ann").append(*["placed"] * round(6 + 3 * math.sin(monotonic() / 3)))
        cluster.stream("invoice/1100").append("sent")
        for _ in range(round(2 + math.cos(monotonic() / 5))):
            queue.send(b"{}")


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextmanager
def _working(consumer: redpaxos.Consumer, handler: Callable[[Any], None], **options: Any) -> Iterator[None]:
    worker = Thread(target=lambda: consumer.run(handler, **options))
    worker.start()
    try:
        yield
    finally:
        consumer.stop()
        worker.join()


@contextmanager
def _running(directory: str, *command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.terminate()


if __name__ == "__main__":
    main()
