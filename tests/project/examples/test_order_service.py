"""Run a copy of the order service: its own tests, on an embedded cluster, and on six actor processes."""

import json
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection

import pytest

import redpaxos
from tests.helpers.cluster import eventually
from tests.helpers.servers import free_port
from tests.project.examples.programs import ENVIRONMENT, EXAMPLES
from tests.project.manual.pages import blocks

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SECONDS = 120
README = (EXAMPLES / "orders/README.md").read_text(encoding="utf-8")
(PLACED,) = re.findall(r"-d '(.*)'", README)
(ORDER,) = json.loads(re.search(r"^\[\{.*", README, re.MULTILINE)[0])


@pytest.fixture
def folder(tmp_path):
    for path in EXAMPLES.glob("orders/*.py"):
        shutil.copy(path, tmp_path)
    return tmp_path


@contextmanager
def running(folder, variables, *arguments):
    """Yield a Python process, whose output goes to a file that is named after its last argument."""
    with (
        (folder / f"{arguments[-1]}.log").open("w") as log,
        subprocess.Popen(
            [sys.executable, *arguments], cwd=folder, env=ENVIRONMENT | variables, stdout=log, stderr=log
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def serving(folder, variables):
    """Yield a function that returns the service's answer, or None if it is not listening. End it with SIGTERM."""
    port = free_port()

    def request(path, event=None, key=""):
        assert process.poll() is None, (folder / "run.py.log").read_text()
        headers = {"Content-Type": "application/json", "Idempotency-Key": key}
        with suppress(ConnectionRefusedError), closing(HTTPConnection("127.0.0.1", port)) as connection:
            connection.request("POST" if event else "GET", path, event, headers)
            return json.load(connection.getresponse())
        return None

    with running(folder, variables | {"PORT": str(port)}, "run.py") as process:
        yield request
        process.terminate()
        assert process.wait(SECONDS) == 0
    assert "Traceback" not in (folder / "run.py.log").read_text()


def place_the_order_of_the_readme(request):
    eventually(lambda: request("/orders/7/events", PLACED, "first") == {"version": 1}, SECONDS)
    eventually(lambda: request("/orders") == [ORDER], SECONDS)


def actors_of_the_manual():
    """Return the KIND of each actor that the manual's commands start."""
    commands = "".join(block.text for block in blocks("README.md"))
    return {name: role for role, name in re.findall(r"redpaxos actor run (\S+) (\S+)", commands)}


def test_the_services_own_tests_pass(folder):
    command = [sys.executable, "-m", "pytest", "-Werror", "-p", "redpaxos.simulation.pytest_plugin"]
    done = subprocess.run(command, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "8 passed" in done.stdout


def test_one_command_runs_the_service_on_an_embedded_cluster(folder):
    with serving(folder, {"TMPDIR": str(folder)}) as request:
        place_the_order_of_the_readme(request)
    assert "all orders are lost" in (folder / "run.py.log").read_text()
    assert not list(folder.rglob("*.sqlite3"))


@pytest.mark.server
@pytest.mark.processes
def test_the_service_runs_on_six_actor_processes(folder, redis_server):
    variables = {"REDPAXOS_CLUSTER": "order-service", "REDPAXOS_REDIS": redis_server.url, "REDPAXOS_TIMEOUT": "120"}
    roles = actors_of_the_manual()
    assert len(roles) == 6
    (shop,) = [block.text for block in blocks("docs/tutorial.md") if "class Kitchen" in block.text]
    (folder / "shop.py").write_text(shop)
    command = ("-m", "redpaxos", "actor", "run", "--members", "a1,a2,a3")
    with ExitStack() as stack, redpaxos.connect(env=variables) as client:
        actors = {
            name: stack.enter_context(running(folder, variables, *command, role, name)) for name, role in roles.items()
        }
        worker = ("-m", "redpaxos", "consumer", "run", "--handler", "shop:Kitchen", "--concurrency", "4", "kitchen")
        kitchen = stack.enter_context(running(folder, variables, *worker))
        eventually(lambda: all("is up" in (folder / f"{name}.log").read_text() for name in roles), SECONDS)
        with serving(folder, variables) as request:
            place_the_order_of_the_readme(request)
            actors.pop("p1").kill()
            eventually(lambda: request("/orders/7/events", '{"type": "paid"}', "second") == {"version": 2}, SECONDS)
            eventually(lambda: request("/orders") == [ORDER | {"status": "paid", "version": 2}], SECONDS)
            assert [entry.value["type"] for entry in client.log()] == ["placed", "paid"]
            client.stream("order/7").erase()
            assert request("/orders/7/events", PLACED, "third") == {"detail": "the order is erased"}
        with serving(folder, variables | {"ORDERS_DB": "rebuilt.sqlite3", "ORDERS_CONSUMER": "rebuilt"}) as request:
            eventually(lambda: request("/orders/8/events", PLACED, "first") == {"version": 1}, SECONDS)
            eventually(lambda: request("/orders") == [ORDER | {"id": "8"}], SECONDS)
        assert not client.consumer("orders").status().workers
        client.propose({"item": "soup"})
        eventually(lambda: "cooking soup" in (folder / "kitchen.log").read_text(), SECONDS)
        kitchen.terminate()
        assert kitchen.wait(SECONDS) == 0
        for name, process in actors.items():
            process.terminate()
            assert process.wait(SECONDS) == 0
            assert f"actor {name} has stopped" in (folder / f"{name}.log").read_text()
