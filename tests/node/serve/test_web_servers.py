"""serve() under the servers that run Python's web applications, through recycled workers and a reload.

The cluster has one node, so each response proves that a server process runs it. Each case starts Python many times.
"""

import os
import signal
import subprocess
import sys
import sysconfig
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path
from typing import NamedTuple

import pytest

import redpaxos
from tests.helpers.cluster import eventually
from tests.helpers.releases import ROOT
from tests.helpers.servers import free_port

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

LONG_SECONDS = 60
START = """node = redpaxos.serve(settings={"heartbeat_seconds": 0.01})"""
VISITS = """
import os
import redpaxos

def visit():
    with node.connect() as cluster:
        return f"{cluster.counter('visits').add(1)} {os.getpid()} VERSION"

def application(environment, respond):
    respond("200 OK", [])
    return [visit().encode()]
"""
WSGI = VISITS + START
FLASK = f"""{WSGI}
import flask

app = flask.Flask(__name__)
app.get("/")(visit)
if __name__ == "__main__":
    app.run(port=int(os.environ["PORT"]), use_reloader=True, reloader_interval=0.1)
"""
AFTER_FORK = f"""
import redis, redpaxos.node, uwsgi

def start():
    global node
    {START}

uwsgi.post_fork_hook = start
{VISITS}
"""
FASTAPI = """
import contextlib, os
import fastapi, redpaxos.asyncio

@contextlib.asynccontextmanager
async def lifespan(app):
    async with redpaxos.asyncio.serve() as node, node.connect() as cluster:
        yield {"cluster": cluster}

app = fastapi.FastAPI(lifespan=lifespan)

@app.get("/", response_class=fastapi.responses.PlainTextResponse)
async def visit(request: fastapi.Request):
    return f"{await request.state.cluster.counter('visits').add(1)} {os.getpid()} VERSION"
"""
GUNICORN = "{python} -m gunicorn shop --bind=127.0.0.1:{port} --max-requests=2"
UVICORN = "{python} -m uvicorn shop:app --port={port} --limit-max-requests=2"
UWSGI = "{uwsgi} --module=shop --http-socket=127.0.0.1:{port} --need-app --die-on-term"
UWSGI_MASTER = f"{UWSGI} --master --enable-threads --max-requests=2 --min-worker-lifetime=0"


class Row(NamedTuple):
    """A server, and how it is tested."""

    command: str
    program: str
    # This many workers must respond before the reload.
    worker_count: int
    # The signal for a reload; None if a changed file causes it.
    reload: signal.Signals | None = signal.SIGHUP
    loads_new_code: bool = True


TABLE = [
    pytest.param(Row(f"{GUNICORN} --workers=2", WSGI, 3), id="gunicorn"),
    pytest.param(Row(f"{GUNICORN} --preload", WSGI, 6, loads_new_code=False), id="gunicorn --preload"),
    pytest.param(Row(f"{UVICORN} --workers=2", FASTAPI, 3), id="uvicorn"),
    pytest.param(Row(f"{UWSGI_MASTER} --processes=2 --lazy-apps", WSGI, 3), id="uWSGI --lazy-apps"),
    pytest.param(Row(UWSGI_MASTER, AFTER_FORK, 3), id="uWSGI, after each fork"),
    pytest.param(Row("{python} shop.py", FLASK, 1, reload=None), id="Flask's reloader"),
]


class Shop:
    """The application in the working directory, and its responses so far."""

    def __init__(self):
        self.port = free_port()
        self._server = None
        self.counts, self.workers, self.versions = [], [], []

    def deploy(self, program, version):
        Path("next").write_text(program.replace("VERSION", version))
        Path("next").rename("shop.py")

    @contextmanager
    def served(self, command):
        """Run a server, whose output goes to the file `output`."""
        words = [
            word.format(python=sys.executable, uwsgi=Path(sysconfig.get_path("scripts"), "pyuwsgi"), port=self.port)
            for word in command.split()
        ]
        # uWSGI reloads by executing the interpreter's real path, which is outside the virtual environment.
        paths = os.pathsep.join((str(ROOT), sysconfig.get_path("purelib")))
        environment = os.environ | {"PORT": str(self.port), "PYTHONPATH": paths}
        with Path("output").open("w") as output:
            server = subprocess.Popen(
                words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment, start_new_session=True
            )
        self._server = server
        with server:
            try:
                yield server
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(server.pid, signal.SIGKILL)
                sys.stdout.write(Path("output").read_text())  # pytest shows it if the test fails.

    def visit(self):
        """Return whether a request was answered. A server that starts or reloads may drop it, but must not hang."""
        if self._server.poll() is not None:
            pytest.fail(f"the server has ended with {self._server.returncode}")
        connection = HTTPConnection("127.0.0.1", self.port, timeout=LONG_SECONDS)
        try:
            connection.request("GET", "/")
            answer = connection.getresponse()
            text = answer.read().decode()
        except ConnectionError, IncompleteRead:
            return False
        finally:
            connection.close()
        if answer.status != 200:
            pytest.fail(f"the application answers {answer.status}: {text}")
        if not text:
            return False
        count, worker, version = text.split()
        self.counts.append(int(count))
        self.workers.append(worker)
        self.versions.append(version)
        return True


@pytest.fixture
def shop(redis_server, tmp_path, monkeypatch):
    given = {"NAME": "n1", "MEMBERS": "n1", "CLUSTER": f"shop-{free_port()}", "REDIS": redis_server.unix_url}
    for name, value in given.items():
        monkeypatch.setenv(f"REDPAXOS_{name}", value)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return Shop()


@pytest.mark.parametrize("row", TABLE)
def test_the_node_outlasts_recycled_workers_and_a_reload(shop, row):
    shop.deploy(row.program, "first")
    with shop.served(row.command) as server:
        eventually(lambda: shop.visit() and len(set(shop.workers)) >= row.worker_count, LONG_SECONDS)
        former = set(shop.workers)
        # The longer word changes the file's size, by which Python notices new code within the same second.
        shop.deploy(row.program, "second")
        wait_for_lazy_workers(row)
        if row.reload:
            server.send_signal(row.reload)
            eventually(lambda: has_reloaded(Path("output").read_text()), LONG_SECONDS)
        else:
            eventually(has_flask_restarted, LONG_SECONDS)
        version = "second" if row.loads_new_code else "first"

        def is_new():
            return shop.visit() and shop.workers[-1] not in former and shop.versions[-1] == version

        eventually(is_new, LONG_SECONDS)
        wait_for_lazy_workers(row)
        server.terminate()
        server.wait(LONG_SECONDS)
    assert shop.counts == sorted(set(shop.counts))
    assert "node n1 stops" not in Path("output").read_text()
    with redpaxos.serve() as node, node.connect(timeout=LONG_SECONDS) as cluster:
        assert cluster.counter("visits").add(1) > shop.counts[-1]


def wait_for_lazy_workers(row):
    if "--lazy-apps" in row.command:
        eventually(lambda: have_lazy_workers_loaded(Path("output").read_text()), LONG_SECONDS)


def have_lazy_workers_loaded(output):
    """Return whether each uWSGI worker has loaded the application, including replacements of recycled workers.

    A worker that is still loading has the master's signal handlers. It may miss the stop signal, which delays a reload
    or shutdown for a minute.
    """
    worker_count = output.count("spawned uWSGI worker") - output.count("Respawned uWSGI worker") + output.count("Seeya")
    return output.count("WSGI app 0") >= worker_count


def has_reloaded(output):
    """Return whether gunicorn, uvicorn or uWSGI has begun its reload."""
    return any(words in output for words in ("Hang up", "Received SIGHUP", "binary reloading"))


def has_flask_restarted():
    """Return whether the process with the former code has exited."""
    _, detection, later_output = Path("output").read_text().partition("Detected change")
    if not detection:
        os.utime("shop.py")  # The reloader may have begun to watch only after the change.
    return "Restarting with" in later_output


@pytest.mark.parametrize("options", ["--master", "--master --py-call-uwsgi-fork-hooks", "--processes=2"])
def test_under_uwsgis_default_forking_serve_names_the_option_to_set(shop, options):
    shop.deploy(WSGI, "first")
    with shop.served(f"{UWSGI} --enable-threads {options}") as server:
        assert server.wait(LONG_SECONDS) != 0
    assert "set --lazy-apps" in Path("output").read_text()
    assert not Path("redpaxos-data").exists()
