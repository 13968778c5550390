"""A cycle runs as a Pykka actor, on Pykka's public API and out of the application's reach."""

import ast
import threading
from pathlib import Path
from queue import SimpleQueue

import pykka
import pytest

from redpaxos.event_loop.incoming.mailbox import Mailbox
from redpaxos.event_loop.node_actor import RoleActor
from redpaxos.support.threads import OWN_FLAG

ROOT = Path(__file__).resolve().parents[2]
ACTOR = ROOT / "redpaxos/event_loop/node_actor.py"
CALLERS = [ROOT / f"redpaxos/consumers/{name}.py" for name in ("handlers", "receivers", "calling", "actor_worker")]
TEXTBOOK = ROOT / "actors"
DEADLINE_SECONDS = 30


class RecordingLoop:
    """Runs once, and records its calls."""

    kind = "acceptor"
    is_start_aborted = False

    def __init__(self, error=None):
        self.mailbox = Mailbox()
        self.calls = []
        self._error = error
        self._threads = SimpleQueue()

    def start(self):
        self._threads.put(threading.current_thread())
        self.mailbox.begin(lambda seconds: seconds, self.mailbox.deliver)
        self.mailbox.wake()

    def run(self):
        self.calls.append("run")
        if self._error is not None:
            raise self._error
        self.mailbox.stop()

    def stop(self):
        self.calls.append("stop")

    def fail(self, error):
        self.calls.append(type(error))

    def run_as_actor(self):
        """Return the actor's thread, once it has ended."""
        RoleActor.start("n1", self, self.mailbox)
        thread = self._threads.get(timeout=DEADLINE_SECONDS)
        thread.join(DEADLINE_SECONDS)
        assert not thread.is_alive()
        return thread


def test_an_actor_runs_and_stops_on_a_daemon_thread_started_by_the_library():
    cycle = RecordingLoop()
    thread = cycle.run_as_actor()
    assert cycle.calls == ["run", "stop"]
    assert (thread.name, thread.daemon, hasattr(thread, OWN_FLAG)) == ("AcceptorActor-n1", True, True)


@pytest.mark.parametrize(
    ("raised", "reported"), [(OSError, OSError), (MemoryError, MemoryError), (SystemExit, RuntimeError)]
)
def test_an_actor_fails_once_and_does_not_stop_cleanly(raised, reported):
    cycle = RecordingLoop(raised())
    cycle.run_as_actor()
    assert cycle.calls == ["run", reported]


def test_the_registry_does_not_reach_an_actor_even_while_it_starts(monkeypatch):
    register = pykka.ActorRegistry.register
    stopped = []

    def register_and_stop_all(ref):
        register(ref)
        pykka.ActorRegistry.broadcast("hello")
        stopped.extend(pykka.ActorRegistry.stop_all(timeout=DEADLINE_SECONDS))

    monkeypatch.setattr(pykka.ActorRegistry, "register", register_and_stop_all)
    cycle = RecordingLoop()
    cycle.run_as_actor()
    assert (stopped, cycle.calls) == ([False], ["run", "stop"])


def test_an_actor_whose_thread_cannot_start_is_not_left_in_the_registry(monkeypatch):
    def refuse(_):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    with pytest.raises(RuntimeError, match="new thread"):
        RecordingLoop().run_as_actor()
    assert pykka.ActorRegistry.get_by_class(RoleActor) == []


def private_names(source):
    """Return every name with one leading underscore that the source defines, uses, imports or quotes."""
    texts = (value for node in ast.walk(ast.parse(source)) for _, value in ast.iter_fields(node) if type(value) is str)
    names = {name for text in texts for name in text.split(".")}
    return {name for name in names if name.startswith("_") and name[1:2].isalpha()}


def test_only_the_listed_private_names_of_pykka_are_used_and_pykka_has_them():
    listed = {
        "member.py": {
            "_ActorStop",
            "_actor_loop",
            "_actor_loop_running",
            "_actor_loop_teardown",
            "_handle_failure",
            "_start_actor_loop",
            "_stop",
        },
        # `_actor` and `_future` are our own attributes, which have the names of two modules of Pykka.
        "handlers.py": {"_actor", "_future"},
        "cleanup.py": {"_actor", "_actor_loop", "_future", "_start_actor_loop"},
    }
    private = {name for file in Path(pykka.__file__).parent.glob("*.py") for name in private_names(file.read_text())}
    assert private & private_names("from pykka._envelope import Envelope")
    for file in (ACTOR, *TEXTBOOK.glob("*.py"), *CALLERS):
        assert private & private_names(file.read_text()) == listed.get(file.name, set()), file


def test_only_the_actors_their_command_and_the_handlers_of_consumers_import_pykka():
    folders = ("redpaxos", "actors", "transport")
    sources = {file.resolve(): file.read_text() for folder in folders for file in (ROOT / folder).rglob("*.py")}
    importers = [file for file, source in sources.items() if "import pykka" in source or "from pykka" in source]
    expected = {
        ACTOR,
        *CALLERS,
        ROOT / "redpaxos/cli/demo/application.py",
        ROOT / "redpaxos/support/actor_failures.py",
        ROOT / "redpaxos/testing/leftovers.py",
    }
    assert {
        file for file in importers if file.parent not in (TEXTBOOK, ROOT / "redpaxos/cli/actor_process")
    } == expected
