"""`redpaxos actor run` as a process: its options, its shutdown, and classes that fail or hang."""

import json
import os
import secrets
import signal
from contextlib import ExitStack
from functools import partial

import pytest

from redpaxos import connect
from redpaxos.cli import cli
from tests.helpers.cluster import eventually
from tests.helpers.command_line import DEADLINE_SECONDS, Command
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

OWN = "tests.cli.own_actors"


@pytest.fixture
def run(redis_server, tmp_path, monkeypatch, request):
    """Return a function that starts an actor in an empty directory. The cluster's only acceptor is a1."""
    monkeypatch.syspath_prepend(request.config.rootpath)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("REDPAXOS_CLUSTER", f"actors-{secrets.token_hex(4)}")
    monkeypatch.setenv("REDPAXOS_REDIS", redis_server.unix_url)
    monkeypatch.setenv("REDPAXOS_MEMBERS", "a1")
    monkeypatch.setenv("REDPAXOS_STOP_TIMEOUT", "60")
    with ExitStack() as held:
        yield lambda *words, group="actor", **how: Command([group, "run", *words], held, **how)


def test_it_has_every_option_and_variable_of_node_run():
    def options(group):
        return {(*each.opts, each.envvar) for each in cli.commands[group].commands["run"].params}

    assert options("actor") ^ options("node") == {("kind", None), ("--stop-timeout", "REDPAXOS_STOP_TIMEOUT")}


@pytest.mark.parametrize(("variable", "value"), [("CONFIG", "slow.toml"), ("STOP_TIMEOUT", "2m")])
def test_the_stop_timeout_can_come_from_the_file_or_a_variable(tmp_path, monkeypatch, variable, value):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(f"REDPAXOS_{variable}", value)
    (tmp_path / "slow.toml").write_text('stop_timeout = "2m"')
    words = ["acceptor", "a1", "--cluster", "demo", "--members", "a1"]
    context = cli.commands["actor"].commands["run"].make_context("run", words)
    assert context.params["stop_timeout"] == 120


def test_a_subscriber_gets_the_log_and_a_leader_hands_over_before_it_stops(run, tmp_path):
    (tmp_path / "patient.toml").write_text("[settings]\nelection_timeout_seconds = 3")
    run = partial(run, "--config", "patient.toml")
    run("acceptor", "a1").await_ready()
    leader = run(f"{OWN}:Polite", "p1")
    learner = run(f"{OWN}:Orders", "l1")
    with connect(timeout=DEADLINE_SECONDS) as client:
        client.propose("soup")
        run("proposer", "p2").await_ready()
        eventually(lambda: list(client.log(node="p2")))
    assert leader.end(signal.SIGTERM) == 0
    assert "the last entry is from p2" in leader.out.read_text()
    learner.out.await_text("goodbye")
    assert learner.end(signal.SIGINT) == 0
    assert learner.out.read_text().endswith("cooking goodbye\nthe orders end\nthe kitchen closes\n")
    assert "actor l1 has stopped" in learner.last_line
    assert (tmp_path / "redpaxos-data/l1/log.sqlite3").exists()


def test_actors_and_nodes_take_turns_on_their_directories(run):
    for revision, group in enumerate(("actor", "node", "actor"), start=1):
        flag = ["--roles"] if group == "node" else []
        started = [run(*flag, "acceptor", "a1", group=group), run(*flag, "proposer", "p1", group=group)]
        with connect(timeout=DEADLINE_SECONDS) as client:
            assert client.propose(group).revision == revision
        for each in started:
            each.await_ready()
            assert each.end(signal.SIGTERM) == 0


def test_the_class_comes_from_the_current_directory_and_the_options_from_a_file(run, tmp_path):
    (tmp_path / "shop.py").write_text("from redpaxos.actors import Acceptor\nclass Own(Acceptor): ...")
    (tmp_path / "a1.toml").write_text('name = "a1"\ndata_dir = "disk"\nlog_format = "json"\nhttp = "127.0.0.1:0"')
    actor = run("shop:Own", "--config", "a1.toml", is_fork=False)
    actor.await_ready()
    assert actor.end(signal.SIGTERM) == 0
    assert json.loads(actor.out.read_text()) == {"node": "a1", "cluster": os.environ["REDPAXOS_CLUSTER"], "event": "up"}
    events = {json.loads(line)["event"] for line in actor.log.read_text().splitlines()}
    assert events >= {"starting", "serving", "stopping", "stopped"}
    assert (tmp_path / "disk/acceptor.sqlite3").exists()


def test_an_actor_waits_for_redis_and_can_be_stopped_meanwhile(run):
    server = RedisServer()
    patient, stopped = (run("proposer", name, "--redis", server.url) for name in ("p1", "p2"))
    for each in (patient, stopped):
        each.log.await_text("retrying")
    assert (stopped.end(signal.SIGTERM), stopped.out.read_text()) == (0, "")
    with server:
        patient.await_ready()


def test_an_actor_without_a_users_code_keeps_only_the_transport_of_its_event_loop(run):
    with RedisServer() as server:
        for words in (("acceptor", "a1"), ("learner", "l1")):
            run(*words, "--redis", server.url).await_ready()
        # Each has one connection to publish and one to subscribe. The fifth is this query's.
        eventually(lambda: server.cli("INFO", "clients")["connected_clients"] == 5)


def test_a_constructor_cannot_disable_the_shutdown(run):
    actor = run(f"{OWN}:IgnoresSignals", "a1")
    actor.await_ready()
    assert actor.end(signal.SIGTERM) == 0


def test_a_forked_child_can_be_terminated(run):
    actor = run(f"{OWN}:Forks", "a1")
    actor.out.await_text("the child ends with -15")
    assert actor.end(signal.SIGTERM) == 0


def test_nothing_that_hangs_prevents_the_exit_or_the_other_actors_hooks(run):
    kinds = ("HungActor", "HungHelper", "HungThread", "HungConstructor")
    actors = [
        run(f"{OWN}:{kind}", "a1", "--cluster", kind, "--data-dir", kind, "--stop-timeout", "2") for kind in kinds
    ]
    for actor in actors:
        actor.out.await_text("hanging")
        actor.process.terminate()
    assert [actor.await_end() for actor in actors] == [0] * 4
    assert ["the kitchen closes" in actor.out.read_text() for actor in actors] == [True, True, True, False]
    assert "HungKitchen has not stopped" in actors[1].log.read_text()


def test_a_late_reader_gets_all_that_the_application_prints(run):
    actor = run(f"{OWN}:Loud", "a1", is_read=False)
    actor.log.await_text("printing")
    actor.process.terminate()
    actor.log.await_text("is stopping")
    assert actor.pipe.read().count(b"\n") == 30_001  # One line says that the actor is up.
    assert actor.await_end() == 0


def test_output_that_nobody_reads_does_not_prevent_the_exit(run):
    actor = run(f"{OWN}:Loud", "a1", "--stop-timeout", "0.1", is_read=False)
    actor.log.await_text("printing")
    assert actor.end(signal.SIGTERM) == 0


def test_a_failed_actor_ends_the_process_with_its_traceback(run):
    actor = run(f"{OWN}:Fails", "a1")
    assert actor.await_end() == 1
    assert "the failure is noted" in actor.out.read_text()
    assert "the kitchen closes" in actor.out.read_text()
    assert "raise KeyError(message)" in actor.log.read_text()
    assert actor.last_line.startswith("redpaxos: actor a1 has failed with KeyError: 'soup'")


def test_an_actor_that_ends_without_a_signal_has_failed(run):
    assert run(f"{OWN}:Exits", "a1").await_end() == 1


def test_a_directory_in_use_is_refused_before_on_start(run):
    run("acceptor", "a1").await_ready()
    second = run(f"{OWN}:HungActor", "a1")
    assert second.await_end() == 1
    assert second.out.read_text() == "the kitchen closes\n"
    assert "Traceback" not in second.log.read_text()


def test_a_lost_disk_gets_its_remedy_in_terms_of_the_command_line(run):
    run = partial(run, "--members", "a1,a2")
    first, _ = run("acceptor", "a1"), run("acceptor", "a2")
    with connect() as client:
        eventually(lambda: [report["admitted"] for report in client.status()] == [True, True])
    first.end(signal.SIGKILL)
    successor = run("acceptor", "a1", "--data-dir", "empty")
    assert successor.await_end() == 1
    assert "with --waits" in successor.last_line
    assert "Traceback" not in successor.log.read_text()


@pytest.mark.parametrize(
    ("words", "problem", "code"),
    [
        ("leader a1", "is not acceptor, proposer, learner or MODULE:CLASS", ""),
        ("shop.py:Orders a1", "name the module instead", ""),
        ("absent:Orders a1", "neither on the Python path nor in", ""),
        ("imports:Orders a1", "No module named 'absent'", "import absent"),
        ("typo:Orders a1", "SyntaxError", "class Orders("),
        ("script:Orders a1", "SystemExit: 0", "raise SystemExit(0)"),
        (f"{OWN}:Absent a1", "has no attribute 'Absent'", ""),
        (f"{OWN}:Kitchen a1", "is not a subclass of Acceptor", ""),
        (f"{OWN}:hang a1", "is not a subclass of Acceptor", ""),
        (f"{OWN}:RaisesFirst a1", "cannot be constructed: KeyError", 'raise KeyError("DATABASE_URL")'),
        (f"{OWN}:RaisesLast a1", "cannot be constructed: KeyError", 'raise KeyError("DATABASE_URL")'),
        (f"{OWN}:RaisesSubscribed l1", "cannot be constructed: KeyError", 'raise KeyError("DATABASE_URL")'),
        (f"{OWN}:NeedsMore a1", "must take (network, name, acceptors)", ""),
        (f"{OWN}:OtherNetwork a1", "must pass the network", ""),
        (f"{OWN}:Shop a2", "correct its name or --members", ""),
        ("acceptor a1 --roles learner", "but --roles is learner", ""),
        ("acceptor a1 --data-dir=", "must not be empty", ""),
    ],
)
def test_a_usage_error_shows_only_the_users_code_and_leaves_nothing_on_disk(run, tmp_path, words, problem, code):
    modules = {"imports.py": "import absent", "typo.py": "class Orders(", "script.py": "raise SystemExit(0)"}
    for name, text in modules.items():
        (tmp_path / name).write_text(text)
    actor = run(*words.split())
    assert actor.await_end() == 2
    assert problem in actor.last_line
    assert code in actor.log.read_text()
    assert actor.log.read_text().count('  File "') == bool(code)
    assert set(os.listdir(tmp_path)) - {"__pycache__"} == modules.keys()


APPLICATION = """
import atexit, gc, logging, logging.config, multiprocessing, os, signal, subprocess, sys
import pykka
from redpaxos.actors import Learner

{setup}

class Mailer(pykka.ThreadingActor):
    def on_start(self):
        {on_start}

    def on_receive(self, entry):
        {on_receive}
        print("handled")

class Orders(Learner):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.consume("mail", Mailer.start())
"""


@pytest.fixture
def application(run, tmp_path):
    """Return a function that starts a learner with these lines of code, on a log with one entry."""
    run("a1", group="node")
    with connect(timeout=DEADLINE_SECONDS) as client:
        client.propose("soup")

    def start(setup="", on_start="pass", on_receive="pass"):
        (tmp_path / "shop.py").write_text(APPLICATION.format(setup=setup, on_start=on_start, on_receive=on_receive))
        return run("shop:Orders", "l1", is_fork=False)

    return start


@pytest.mark.parametrize(
    ("code", "cause"),
    [
        ({"on_start": "1 / 0"}, "ZeroDivisionError"),
        ({"on_start": "sys.exit('no database')"}, "SystemExit: no database"),
        ({"on_start": "1 / 0", "setup": "logging.config.dictConfig({'version': 1})"}, "ZeroDivisionError"),
        ({"on_start": "1 / 0", "setup": "logging.basicConfig(filename='log', force=True)"}, "ZeroDivisionError"),
        ({"on_receive": "sys.exit('no database')", "setup": "logging.disable()"}, "SystemExit: no database"),
    ],
)
def test_the_process_ends_with_its_receiver_and_says_why_whatever_the_logging(application, code, cause):
    learner = application(**code)
    assert learner.await_end() == 1
    log = learner.log.read_text()
    assert f"Mailer, the receiver of consumer mail, has failed with {cause}" in log.splitlines()[-1]
    assert log.count('shop.py", line') == 1


def test_the_application_keeps_its_collector_signals_and_standard_error(application):
    setup = """
def settings():
    child = [sys.executable, "-c", "import signal; print(signal.getsignal(signal.SIGUSR1).name)"]
    return gc.get_threshold(), gc.get_freeze_count(), sys.getswitchinterval(), subprocess.check_output(child)

def misbehave():
    for number in range(5):
        logging.error("no mail", exc_info=KeyError(number))
    for _ in range(30_000):
        sys.stderr.write("noise\\n")
    child = multiprocessing.get_context("fork").Process(target=lambda: 1 / 0)
    child.start(), child.join()

class Buffer:
    def __del__(self, write=os.write):
        write(2, b"finalized")

cycle = [Buffer()]
cycle.append(cycle)
atexit.register(globals().pop, "cycle")
gc.set_threshold(500, 5, 5)
signal.signal(signal.SIGHUP, lambda *_: print("reloads", settings()))
"""
    learner = application(setup, on_receive="misbehave()")
    eventually(lambda: "handled" in learner.out.read_text())
    learner.process.send_signal(signal.SIGHUP)
    eventually(lambda: "reloads ((500, 5, 5), 0, 0.005, b'SIG_DFL\\n')" in learner.out.read_text())
    assert learner.end(signal.SIGTERM) == 0
    log = learner.log.read_text()
    assert [log.count(text) for text in ("KeyError", "noise", "ZeroDivisionError", "finalized")] == [5, 30_000, 1, 1]
