"""A node in an application's process or under an init system: workers, forks, exits, closed streams, a busy port."""

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

import redpaxos
from tests.helpers.cluster import eventually
from tests.helpers.processes import states_of
from tests.helpers.servers import free_port

pytestmark = [pytest.mark.server, pytest.mark.processes]

SHOP = """
import logging, os
import redpaxos

logging.basicConfig(level=logging.INFO, format="%(process)d %(message)s")
node = redpaxos.serve()

def application(environment, respond):
    with node.connect() as cluster:
        revision = cluster.kv.put("visited", "yes").revision
    respond("200 OK", [])
    return [b"%d %d %d" % (revision, os.getpid(), node.is_ready)]
"""
FORKS = """
import os, sys
import redpaxos

node = redpaxos.serve()
with node.connect() as cluster:
    cluster.kv.put("key", "before")
if os.fork() == 0:
    with node:
        sys.exit(node.is_ready)
assert os.wait()[1] == 0
if os.fork() == 0:
    sys.stdin.read()
    os._exit(0)
with node.connect() as cluster:
    cluster.kv.put("key", "after")
os.kill(os.getpid(), 9)
"""
GREEN_FORKS = """
from gevent import monkey; monkey.patch_all()
import os, socket, sys, threading, time
import redpaxos

def work(term):
    try:
        leads.set()
        while not term.stop.is_set():
            time.sleep(0.001)
    finally:
        print("work ends in parent:", os.getpid() == parent)

def note(frame, event, argument):
    if frame.f_code.co_name != "<module>" and not frame.f_globals["__name__"].startswith("gevent"):
        ran.add(frame.f_code.co_qualname)

parent, leads, ran = os.getpid(), threading.Event(), set()
node = redpaxos.serve(settings={"heartbeat_seconds": 0.01})
with node.connect() as cluster, cluster.lock("job"), cluster.lead("chief", work):
    leads.wait()
    host, port = os.environ["REDPAXOS_HTTP"].split(":")
    visitor = socket.create_connection((host, port))
    cluster.kv.put("key", "before")
    if (child := os.fork()) == 0:
        sys.setprofile(note)
        time.sleep(0.3)  # Every greenlet that is left gets its turns.
        sys.setprofile(None)
        with node.connect() as own:
            own.kv.put("key", "child")
        print("the child ran:", sorted(ran))
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
    assert cluster.kv.get("key").value == b"child"
    cluster.kv.put("key", "after")
"""
PATCHES_LATE = """
import os
# gevent imports this for a thread's first wait. If two real threads do so after the patch, both may hang for good.
import pprint
import redpaxos

node = redpaxos.serve()
with node.connect() as earlier:
    earlier.kv.put("key", "before")
    if os.fork() == 0:
        from gevent import monkey; monkey.patch_all(ssl=False)
        with node.connect() as later:
            later.kv.put("key", "child")
        os._exit(0)
    assert os.wait()[1] == 0
    from gevent import monkey; monkey.patch_all(ssl=False)
    print(earlier.kv.get("key").value, flush=True)
    os._exit(0)
"""
HOLDS_AT_EXIT = """
import atexit, threading
import redpaxos

def refuse(thread):
    raise RuntimeError("can't create new thread at interpreter shutdown")

atexit.register(setattr, threading.Thread, "start", refuse)  # As Python does at its exit.
atexit.register(lambda: released.release())
cluster = redpaxos.serve().connect()
released, forgotten = cluster.lock("released", ttl=600), cluster.lock("forgotten", ttl=600)
released.acquire()
forgotten.acquire()
"""
LOGS_DURING_EXIT = """
import io, logging, logging.handlers, os, queue, sys, threading, time
import redpaxos, redpaxos.node

is_leaving, is_writing = threading.Event(), threading.Event()

class SlowTerminal(io.RawIOBase):
    def writable(self):
        return True

    def write(self, data):
        if b"a request" in bytes(data):
            is_writing.set()
            time.sleep(0.5)
        return os.write(2, data)

class Blocked(logging.Handler):
    def emit(self, record):
        is_writing.set()
        threading.Event().wait()

def leave(node, leave=redpaxos.node.Node.leave):
    leave(node)
    is_leaving.set()
    is_writing.wait()

def log_request():
    is_leaving.wait()
    logger.warning("a request")

logger = logging.getLogger("server")
sys.stderr = io.TextIOWrapper(io.BufferedWriter(SlowTerminal()))
HANDLER
redpaxos.node.Node.leave = leave
node = redpaxos.serve()
threading.Thread(target=log_request, daemon=True).start()
"""
QUEUE_HANDLER = """
listener = logging.handlers.QueueListener(queue.Queue(), logging.StreamHandler())
listener.start()
logger.addHandler(logging.handlers.QueueHandler(listener.queue))
"""
OUTLIVES_MAIN = """
import logging, threading
import redpaxos.node.incarnation

# On a busy machine, a disk can stall for longer than a stop waits.
redpaxos.node.incarnation._STOP_SECONDS = 25
node = redpaxos.serve(settings={"snapshot_bytes": 1000})

def work():
    threading.main_thread().join()
    with node.connect() as cluster:
        for number in range(30):
            cluster.kv.put("key", str(number).ljust(100_000))

threading.Thread(target=work).start()
"""


@pytest.fixture
def run(redis_server, tmp_path, monkeypatch):
    """Name the node in the environment, and return a context for a process, whose output goes to the file `output`."""
    given = {
        "NAME": "n1",
        "MEMBERS": "n1",
        "CLUSTER": "shop",
        "REDIS": redis_server.unix_url,
        "HTTP": f"127.0.0.1:{free_port()}",
    }
    for name, value in given.items():
        monkeypatch.setenv(f"REDPAXOS_{name}", value)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)

    @contextmanager
    def run(*command):
        with Path("output").open("w") as output:
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True
            )
        with process:
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    return run


def assert_ends_well(program, printed=""):
    """Assert exit code 0 and this output. A failure shows the whole output."""
    code = program.wait(60)
    output = Path("output").read_text()
    # On a busy machine, the node correctly warns about its disk.
    assert (code, re.sub(r"(?m)^node n1: its disk is slow: .*\n", "", output)) == (0, printed), output


def processes_that(did):
    return [int(found) for found in re.findall(rf"^(\d+) node n1 {did}", Path("output").read_text(), re.MULTILINE)]


def get(address):
    with urlopen(f"http://{address}", timeout=30) as answer:
        return answer.read()


def stored_value():
    with redpaxos.serve() as node, node.connect() as client:
        assert not node.is_standing_by
        return client.kv.get("key").value


@pytest.mark.slow
def test_one_worker_of_gunicorn_runs_the_node_and_another_takes_over(run):
    Path("shop.py").write_text(SHOP)
    address, revisions = f"127.0.0.1:{free_port()}", []
    with run(sys.executable, "-m", "gunicorn", "shop", "--workers=2", f"--bind={address}") as server:
        for count, ending in enumerate((signal.SIGKILL, signal.SIGTERM, None), 1):
            eventually(
                lambda count=count: len(processes_that("serves")) == count and processes_that("is on standby") != [], 60
            )
            revisions.append(int(get(address).split()[0]))
            assert get(f"{os.environ['REDPAXOS_HTTP']}/live") == b"ok\n"
            if ending:
                os.kill(processes_that("serves")[-1], ending)
        server.terminate()
        assert server.wait(60) == 0
    assert revisions == [1, 2, 3]
    assert processes_that("serves")[1] == processes_that("is on standby")[0]


@pytest.mark.slow
def test_with_preload_the_master_of_gunicorn_runs_the_node_and_the_workers_use_it(run):
    Path("shop.py").write_text(SHOP)
    address = f"127.0.0.1:{free_port()}"
    with run(sys.executable, "-m", "gunicorn", "shop", "--preload", f"--bind={address}") as server:
        eventually(lambda: "Booting worker" in Path("output").read_text(), 60)
        for expected, ending in enumerate((signal.SIGKILL, signal.SIGTERM, signal.SIGKILL), 1):
            revision, worker, is_ready = map(int, get(address).split())
            assert (revision, is_ready) == (expected, False)
            os.kill(worker, ending)
            eventually(lambda worker=worker: not states_of(worker))
        assert processes_that("serves") == [server.pid]


@pytest.mark.slow
def test_a_forked_child_neither_stops_the_node_nor_keeps_its_directory_and_port(run):
    with run(sys.executable, "-c", FORKS) as parent:
        assert parent.wait(60) == -signal.SIGKILL, Path("output").read_text()
        assert stored_value() == b"after"


@pytest.mark.slow
def test_under_gevent_no_thread_continues_or_cleans_up_in_a_forked_child(run):
    with run(sys.executable, "-c", GREEN_FORKS) as program:
        assert_ends_well(program, "the child ran: []\nwork ends in parent: True\n")
    assert stored_value() == b"after"


@pytest.mark.slow
def test_clients_work_if_gevent_patches_after_redpaxos_was_used(run):
    # Python warns of each fork in a process that has threads.
    with run(sys.executable, "-W", "ignore:This process:DeprecationWarning", "-c", PATCHES_LATE) as program:
        assert_ends_well(program, "b'child'\n")


@pytest.mark.slow
def test_at_exit_a_node_outlasts_the_exit_handlers_and_the_last_releases(run):
    with run(sys.executable, "-c", HOLDS_AT_EXIT) as program:
        assert_ends_well(program)
    with redpaxos.serve() as node, node.connect() as client:
        assert not client.lock("released").locked()
        assert not client.lock("forgotten").locked()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("handler", "printed"),
    [
        pytest.param("", "a request\n", id="default"),
        pytest.param("logger.addHandler(logging.StreamHandler())", "a request\n", id="stream"),
        pytest.param(QUEUE_HANDLER, "a request\n", id="queue"),
        pytest.param("logger.addHandler(Blocked())", "", id="blocked"),
    ],
)
def test_a_daemon_thread_can_log_while_the_node_stops_at_exit(run, handler, printed):
    with run(sys.executable, "-c", LOGS_DURING_EXIT.replace("HANDLER", handler)) as program:
        assert_ends_well(program, printed)


@pytest.mark.slow
def test_a_node_outlives_the_main_thread_and_stops_gracefully_at_exit(run):
    with run(sys.executable, "-c", OUTLIVES_MAIN) as program:
        assert_ends_well(program)
    assert not list(Path("redpaxos-data/n1").glob("*-wal"))
    assert stored_value().strip() == b"29"


@pytest.mark.parametrize(
    "program", [("-m", "redpaxos", "node", "run"), ("-c", "import redpaxos; redpaxos.serve().wait()")]
)
@pytest.mark.slow
@pytest.mark.needs("Linux")
def test_closed_standard_streams_become_no_socket_and_no_store(run, program):
    with (
        run("sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", sys.executable, *program) as node,
        redpaxos.connect(timeout=60) as client,
    ):
        client.kv.put("key", "value")
        assert {os.readlink(f"/proc/{node.pid}/fd/{number}") for number in range(3)} == {os.devnull}


def test_systemd_restarts_a_node_whose_port_was_in_use(start_node):
    unit = (Path(__file__).parents[3] / "docs/deploy/redpaxos@.service").read_text()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        node = start_node("n1", "--http", f"127.0.0.1:{taken.getsockname()[1]}")
        assert (node.await_end(), "cannot listen" in node.last_line) == (2, True)
    assert re.findall(r"^Restart(?:PreventExitStatus)?=(.*)", unit, re.MULTILINE) == ["on-failure", "3"]
