"""`redpaxos consumer run --handler` as a process: its actors, probes and shutdown, and code that fails or hangs."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import prometheus_client.values
import pytest

from redpaxos import connect
from redpaxos.version import __version__
from tests.cli.shops import CLUSTER, OWN, Shop
from tests.helpers.cluster import ACTORS, Cluster, eventually
from tests.helpers.command_line import Command, lines_of, said
from tests.helpers.nats_server import EXAMPLES, NatsServer
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]


@pytest.mark.parametrize(("handler", "hook_count"), [("Kitchen", 3), ("cook", 0)])
def test_each_concurrent_call_has_an_actor_and_no_file_is_written(shop, tmp_path, monkeypatch, handler, hook_count):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    shop.order(*["together"] * 6)
    worker = shop.run(handler, "--concurrency", "3", "--no-follow")
    assert worker.await_end() == 0
    up = f"worker of consumer {shop.name} of cluster {CLUSTER} is up"
    assert worker.lines() == [up, *["cooked together"] * 6, *["closed"] * hook_count]
    assert os.listdir(tmp_path) == []


def test_a_batch_is_a_list_and_the_log_can_be_json(shop):
    shop.order("tea", "soup")
    worker = shop.run("cook_all", "--batch", "10", "--no-follow", "--log-format", "json")
    assert worker.await_end() == 0
    up, batch = worker.lines()
    assert (json.loads(up), batch) == ({"consumer": shop.name, "cluster": CLUSTER, "event": "up"}, "['tea', 'soup']")
    assert {json.loads(line)["event"] for line in worker.log.read_text().splitlines()} >= {"serving", "stopped"}


def test_other_entries_pass_a_busy_actor_and_sigterm_lets_it_finish_and_commit(shop, tmp_path):
    shop.order("slow", *["tea"] * 5)
    worker = shop.run("Kitchen", "--concurrency", "2")
    eventually(lambda: worker.lines().count("cooked tea") == 5 and "waiting" in worker.lines())
    worker.process.terminate()
    eventually(lambda: worker.probes() == (200, 503))
    (tmp_path / "go").touch()
    assert worker.await_end() == 0
    assert worker.lines()[-3:] == ["cooked slow", "closed", "closed"]
    assert (shop.status().lag, list(shop.status().workers)) == (0, [])
    assert "entries may repeat" not in worker.log.read_text()


def test_a_hung_call_delays_the_exit_only_by_the_stop_timeout_and_stays_unhandled(shop):
    shop.order("slow")
    worker = shop.run("Kitchen", "--concurrency", "2", "--stop-timeout", "0.1")
    worker.out.await_text("waiting")
    assert worker.end(signal.SIGTERM) == 0
    assert "entries may repeat" in worker.log.read_text()
    assert shop.status().lag > 0


@pytest.mark.prove
def test_without_a_stop_timeout_only_a_second_signal_limits_a_running_call(shop, tmp_path, monkeypatch):
    monkeypatch.delenv("REDPAXOS_STOP_TIMEOUT")
    other = shop.enter_context(Shop(shop.client))
    patient, hurried = shop.run("Kitchen"), other.run("Kitchen")
    for each, worker in ((shop, patient), (other, hurried)):
        each.order("slow")
        worker.out.await_text("waiting")
        worker.process.terminate()
        worker.log.await_text("waits for its running calls")
    assert hurried.end(signal.SIGINT) == 0
    (tmp_path / "go").touch()
    assert (patient.await_end(), patient.lines()[-2:]) == (0, ["cooked slow", "closed"])
    assert "entries may repeat" not in patient.log.read_text()


def test_it_joins_and_is_ready_only_after_on_start(shop, tmp_path):
    worker = shop.run("Late")
    eventually(lambda: "has not joined: the handler's on_start()" in worker.get("/ready")[1])
    worker.out.await_text("starting")
    assert (worker.probes(), worker.lines(), shop.exists()) == ((200, 503), ["starting"], False)
    (tmp_path / "go").touch()
    eventually(lambda: worker.probes() == (200, 200))
    assert len(shop.status().workers) == 1


def test_a_start_that_hangs_says_where(shop, tmp_path):
    (tmp_path / "hung_module.py").write_text("import threading\nthreading.Event().wait()")
    places = {
        "Late": "Late.on_start",
        "HungConstructor": "HungConstructor.__init__",
        "hung_module:Cook": "hung_module.py:2",
    }
    workers = {place: shop.run(handler) for handler, place in places.items()}
    for place, worker in workers.items():
        worker.log.await_text("is blocked in")
        assert place in worker.log.read_text()


def test_a_start_that_hangs_can_be_stopped(shop):
    workers = [shop.run(each, "--stop-timeout", "0.1") for each in ("Late", "HungConstructor")]
    # Late's constructor ignores SIGTERM, and its on_start() may begin before the process has taken the signal back.
    eventually(lambda: "has not joined" in workers[0].get("/ready")[1])
    for worker in workers:
        worker.out.await_text("starting")
        assert worker.probes() == (200, 503)
        worker.process.terminate()
    assert ([each.await_end() for each in workers], shop.exists()) == ([0, 0], False)


def test_it_waits_for_redis_and_for_the_cluster_and_is_live_in_an_outage(shop, tmp_path):
    server = RedisServer()
    patient, stopped = (shop.run("Kitchen", "--redis", server.url, "--timeout", "1", "--ttl", "1") for _ in range(2))
    for each in (patient, stopped):
        each.log.await_text("retrying")
        assert each.probes() == (200, 503)
    assert (stopped.end(signal.SIGTERM), stopped.lines()) == (0, ["closed"])
    with server, Cluster(server, tmp_path, ["n1"], CLUSTER) as cluster:
        patient.log.await_text("is waiting for the cluster")
        assert patient.probes() == (200, 503)
        cluster.start()
        patient.await_ready()
        earlier = patient.log.read_text().count("retrying")
    eventually(lambda: patient.log.read_text().count("retrying") > earlier)
    assert patient.get("/live") == (200, "ok\n")


@pytest.mark.prove
def test_it_is_not_live_while_it_is_stuck(shop, tmp_path):
    shop.order("slow")
    worker = shop.run("Kitchen", "--time-limit", "1")
    eventually(lambda: worker.probes() == (503, 503))
    assert "stuck" in worker.get("/live")[1]
    assert worker.metrics()["stuck"] == 1
    worker.log.await_text("await_file")
    (tmp_path / "go").touch()
    eventually(lambda: worker.probes() == (200, 200))


def test_the_metrics_count_calls_beside_the_applications_own(shop, tmp_path):
    shop.order("bad", "tea", "soup")
    worker = shop.run("Measured", "--attempts", "1")
    eventually(lambda: worker.metrics()["calls_total"] == 3)
    worker.log.await_text("a collector has failed")
    (tmp_path / "ovens").write_text("12")
    metrics = worker.metrics()
    expected = {"failures_total": 1, "call_seconds_count": 3, "call_seconds_bucket": 3, "ready": 1, "shop_ovens": 2}
    assert expected.items() <= metrics.items()
    assert metrics["call_seconds_sum"] > 0
    assert metrics["build_info"] == 1
    assert f'version="{__version__}"' in worker.get("/metrics")[1]
    assert worker.get("/")[0] == 404
    second = shop.run("Kitchen", "--http", worker.address())
    assert (second.await_end(), "cannot listen on" in second.last_line) == (2, True)


@pytest.mark.parametrize(
    ("handler", "value", "code", "cause"),
    [
        ("Kitchen", "stop", 1, "because Kitchen, the receiver of consumer .+, has stopped"),
        ("cook", "exit", 1, "because cook, the receiver of consumer .+, has failed with SystemExit: no database"),
        ("cook", "asks", 1, "has failed with ActorDeadError: Database"),
        ("hides_a_coroutine", "tea", 2, "redpaxos.asyncio"),
    ],
)
def test_the_process_ends_with_any_of_its_actors_and_parks_nothing(shop, handler, value, code, cause):
    shop.order(value)
    worker = shop.run(handler, "--concurrency", "3")
    assert worker.await_end() == code
    assert re.search(cause, worker.last_line)
    status = shop.status()
    assert [*status.parked, *status.workers] == []
    assert bool(status.lag) == (value != "stop")


def test_a_dead_letter_lets_its_stream_continue(shop, redpaxos):
    shop.client.stream(shop.name).append("bad", "tea")
    worker = shop.run("cook", "--attempts", "1", "--dead-letter", f"{OWN}:bury", "--no-follow")
    assert worker.await_end() == 0
    assert worker.lines()[1:] == ["buried bad: no such dish", "cooked tea"]
    assert f"{shop.name}'  next revision" in redpaxos("consumer", "ls").stdout


def test_the_list_shows_many_parked_streams_and_one_command_skips_all_parked_entries(shop, redpaxos):
    shop.order("bad", "tea", *["bad"] * 100, "soup")
    worker = shop.run("cook", "--attempts", "1", "--retry-parked", "never")
    eventually(lambda: "cooked soup" in worker.lines() and len(shop.status().parked) == 101)
    listing = redpaxos("consumer", "ls").stdout
    assert f"{shop.name}'  oldest parked revision {shop.status().parked[0].revision}  lag" in listing
    assert (listing.count(f"'{shop.name}/"), "only -o json lists: 1 (ValueError: 1)\n" in listing) == (100, True)
    [record] = [each for each in lines_of(redpaxos("consumer", "ls", "-o", "json")) if each["name"] == shop.name]
    assert (record["backlog"], len(record["parked"])) == (0, 101)
    assert [redpaxos("consumer", "skip", shop.name, *words).exit_code for words in ([], ["1", "--all"])] == [2, 2]
    assert redpaxos("consumer", "skip", shop.name, "--all").stdout == "skipped entries: 101\n"
    eventually(lambda: not shop.status().parked)


def test_parked_streams_and_another_prefix_are_a_definite_no(shop):
    shop.order("bad")
    worker = shop.run("cook", "--attempts", "1", "--no-follow")
    assert (worker.await_end(), "has parked streams" in worker.last_line) == (3, True)
    worker = shop.run("cook", "--prefix", "other")
    assert (worker.await_end(), "has the prefix" in worker.last_line) == (3, True)


@pytest.mark.parametrize(
    ("words", "code", "problem", "source"),
    [
        ("FailsToStart", 1, "has failed with KeyError: 'DATABASE_URL'", 'raise KeyError("DATABASE_URL")'),
        ("ExitsAtStart", 1, "has failed with SystemExit: no database", 'sys.exit("no database")'),
        ("FailsToConstruct", 2, "cannot be constructed: KeyError", 'raise KeyError("DATABASE_URL")'),
        ("imports:cook", 2, "No module named 'absent'", "import absent"),
        ("NeedsMore", 2, "must need no arguments", ""),
        ("Deaf", 2, "would drop every entry", ""),
        ("Awaits", 2, "redpaxos.asyncio", ""),
        ("cook --batch 5 --time-limit 5", 2, "--batch cannot be combined with --time-limit", ""),
        ("generates", 2, "is a generator", ""),
        ("bury", 2, "must take (entry)", ""),
        ("NoActor", 2, "not a subclass of pykka.ThreadingActor", ""),
        ("os", 2, "cannot be called", ""),
        ("redpaxos.actors:Learner", 2, "`redpaxos actor run`", ""),
        (f"cook --dead-letter {OWN}:cook", 2, "must take (entry, error)", ""),
        (f"cook --dead-letter {OWN}:Kitchen", 2, "needs a function", ""),
        ("cook --http 9400", 2, "is not HOST:PORT", ""),
        ("cook --http 127.0.0.1:99999", 2, "cannot listen", ""),
        ("cook --redis absent://127.0.0.1", 2, "cannot use absent://", ""),
    ],
)
def test_a_handler_that_cannot_start_says_why_and_creates_no_consumer(shop, words, code, problem, source):
    Path("imports.py").write_text("import absent")
    worker = shop.run(*words.split())
    assert worker.await_end() == code
    assert problem in worker.last_line
    assert source in worker.log.read_text()
    assert worker.log.read_text().count("Traceback") == bool(source)
    assert not shop.exists()


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ("", "Missing argument 'COMMAND...' or option '--handler'"),
        ("--handler shop:cook cat", "either COMMAND or --handler"),
        ("--handler shop", "is not MODULE:NAME"),
        ("--handler shop.py:cook", "name the module instead"),
        ("--dead-letter shop:bury cat", "--dead-letter needs --handler"),
        ("--http 127.0.0.1:0 cat", "--http needs --handler"),
    ],
)
def test_options_that_do_not_fit_are_a_usage_error(shop, redpaxos, words, problem):
    result = redpaxos("consumer", "run", shop.name, *words.split())
    assert (result.exit_code, problem in said(result)) == (2, True)


def test_a_missing_directory_for_the_metrics_is_named(shop, monkeypatch, tmp_path):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path / "missing"))
    monkeypatch.setattr("prometheus_client.values.ValueClass", prometheus_client.values.get_value_class())
    worker = shop.run("cook")
    assert (worker.await_end(), "cannot use PROMETHEUS_MULTIPROC_DIR" in worker.last_line) == (2, True)


def test_a_command_ignores_the_variables_for_handlers(shop, monkeypatch):
    for name in ("HTTP", "LOG_FORMAT", "STOP_TIMEOUT", "OUTPUT"):
        monkeypatch.setenv(f"REDPAXOS_{name}", "invalid")
    shop.order("tea")
    worker = Command(["consumer", "run", shop.name, "--prefix", shop.name, "--no-follow", "cat"], shop)
    assert (worker.await_end(), worker.log.read_text()) == (0, "")
    assert json.loads(worker.out.read_text())["value"] == "tea"


APPLICATION = """
import atexit, gc, os, sys

def settings():
    return gc.isenabled(), gc.get_threshold(), gc.get_freeze_count(), sys.getswitchinterval()

def cook(entry):
    print(settings(), "redpaxos.node" in sys.modules or "redpaxos.asyncio" in sys.modules)

class Buffer:
    def __del__(self, write=os.write):
        write(1, b"finalized")

cycle = [Buffer()]
cycle.append(cycle)
atexit.register(globals().pop, "cycle")
print(settings())
"""


def test_the_application_gets_pythons_own_settings_and_no_node(shop, tmp_path):
    (tmp_path / "shop.py").write_text(APPLICATION)
    plain = subprocess.check_output([sys.executable, "shop.py"], text=True).splitlines()[0]
    shop.order("tea")
    worker = shop.run("shop:cook", "--no-follow", is_fork=False)
    assert worker.await_end() == 0
    at_import, _, *later = worker.lines()
    assert [at_import, *later] == [plain, f"{plain} False", "finalized"]


@pytest.mark.prove
@pytest.mark.needs("nats-server")
def test_it_runs_on_another_transport(shop, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES)
    with closing(NatsServer(tmp_path)) as server, server.cluster(ACTORS, CLUSTER) as cluster:
        worker = shop.run("Kitchen", "--redis", server.url)
        worker.log.await_text("WARNING")
        server.start()
        cluster.start(*cluster.roles)
        with connect(server.url, cluster=CLUSTER, timeout=60) as client:
            eventually(lambda: worker.probes() == (200, 200))
            client.stream(shop.name).append("tea")
        worker.out.await_text("cooked tea")
        assert worker.end(signal.SIGTERM) == 0


def test_a_command_gets_both_parts_of_its_entrys_key(shop):
    ((tea,),) = shop.order("tea")
    worker = Command(["consumer", "run", shop.name, "--prefix", shop.name, "--no-follow", "cat"], shop)
    assert worker.await_end() == 0
    assert "{time}-{revision}".format(**json.loads(worker.out.read_text())) == tea.key
