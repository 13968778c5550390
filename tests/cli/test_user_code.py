"""The commands that import a user's code leave no mistake silent: a hidden file, a disabled logger, a later Pykka."""

import json
import shutil
import signal
import sys
from pathlib import Path
from unittest.mock import Mock

import pykka
import pytest

from redpaxos.cli.actor_process.user_code import hidden_file_problem
from tests.cli.shops import OWN
from tests.helpers.cluster import eventually
from tests.helpers.command_line import Command


def as_process(test):
    return pytest.mark.server(pytest.mark.processes(pytest.mark.slow(test)))


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


PACKAGE = {"deli/__init__.py": "", "deli/cook.py": "old", "deli/prices.py": "old"}


@pytest.mark.parametrize(
    ("module", "installed", "local", "hidden"),
    [
        ("deli", {"deli.py": "old"}, {"deli.py": "new"}, "deli.py"),
        ("deli", {"deli.py": "old"}, {"deli/__init__.py": "new"}, "deli/__init__.py"),
        ("deli.cook", PACKAGE, PACKAGE | {"deli/cook.py": "new"}, "deli/cook.py"),
        ("deli.cook", PACKAGE, PACKAGE | {"deli/prices.py": "new"}, "deli/prices.py"),
        ("deli.bake", PACKAGE, PACKAGE | {"deli/bake.py": "new"}, "deli/bake.py"),
        ("deli.cook", {"deli/cook.py": "old"}, {"deli/cook.py": "new"}, "deli/cook.py"),
        ("queue", {}, {"queue.py": "new"}, "queue.py"),
        ("time", {}, {"time.py": "new"}, "time.py"),
        ("deli", {"deli.py": "old"}, {"deli.py": "old"}, ""),
        ("deli.cook", PACKAGE, PACKAGE | {"deli/tests/test_cook.py": "new"}, ""),
        ("deli.cook", {"deli/bake.py": "old"}, {"deli/cook.py": "new"}, ""),
        ("deli.cook", PACKAGE, {"deli/README": "new"}, ""),
        ("deli.cook", {}, PACKAGE, ""),
        ("deli.cook", PACKAGE, {}, ""),
        ("redpaxos.actors", {}, {"redpaxos/__init__.py": "another version"}, ""),
        ("", {}, {}, ""),
    ],
)
def test_only_different_code_is_hidden(tmp_path, monkeypatch, *, module, installed, local, hidden):
    (here := tmp_path / "here").mkdir()
    write(tmp_path / "site", installed)
    write(here, local)
    monkeypatch.chdir(here)
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path / "site"), str(here)])
    warning = hidden_file_problem(module)
    assert f"hides the different {here / hidden}:" in warning if hidden else not warning


def test_a_directory_that_cannot_be_searched_hides_nothing(tmp_path, monkeypatch):
    write(tmp_path / "site", PACKAGE)
    (tmp_path / "deli").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path / "site")
    with monkeypatch.context() as denied:  # No mode keeps root out.
        denied.setattr(Path, "is_file", is_file := Mock(side_effect=PermissionError))
        warning = hidden_file_problem("deli.cook")
    assert (warning, is_file.called) == ("", True)


SHOP = """
from redpaxos.actors import Acceptor
from tests.cli.own_handlers import bury, cook

class Votes:
    def add(self): ...
"""


@as_process
def test_each_command_refuses_an_installed_copy_that_differs(shop, tmp_path, monkeypatch):
    write(tmp_path, {"site/deli.py": SHOP, "deli.py": f"{SHOP}# fixed"})
    monkeypatch.syspath_prepend(tmp_path / "site")
    node = ["--members", "a1", "--cluster", "hidden"]
    commands = [
        shop.run("deli:cook"),
        shop.run("cook", "--dead-letter", "deli:bury"),
        Command(["actor", "run", "deli:Acceptor", "a1", *node], shop),
        Command(["node", "run", "n2", "--machines", "votes=deli:Votes", *node], shop),
    ]
    for each in commands:
        assert each.await_end() == 2
        assert f"deli is imported from {tmp_path}/site/deli.py" in each.log.read_text()


@as_process
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("import os\nos.enviorn", "AttributeError: module 'os' has no attribute 'enviorn'"),
        ("import sys\nsys.exit()", "SystemExit"),
        ("1 / 0", "ZeroDivisionError"),
    ],
)
def test_the_error_of_a_lazy_import_is_reported_like_any_other(shop, text, cause):
    Path("deli.py").write_text("lazy from stove import cook")
    Path("stove.py").write_text(text)
    worker = shop.run("deli:cook")
    assert worker.await_end() == 2
    assert f"deli:cook cannot be imported: {cause}" in worker.log.read_text()


CONFIGURES = f"""
import logging.config, pykka
from redpaxos.actors import Acceptor
from examples.votes import Votes
from {OWN} import cook

def configure(**more):
    logging.config.dictConfig({{"version": 1}} | more)

class Late(pykka.ThreadingActor):
    def on_start(self):
        configure()

    def on_receive(self, entry):
        cook(entry)

"""


@as_process
@pytest.mark.parametrize(
    ("handler", "line", "logs_failure", "logs_parking"),
    [
        ("cook", "configure()", True, True),
        ("Late", "", True, True),
        ("cook", "configure(loggers={'redpaxos': {'level': 'ERROR'}})", False, True),
        ("cook", "configure(loggers={'redpaxos.consumers': {'level': 'CRITICAL'}})", False, False),
        ("cook", "logging.getLogger('redpaxos.consumers').disabled = True", False, False),
    ],
)
def test_failures_are_logged_unless_the_application_names_the_logger(shop, handler, line, logs_failure, logs_parking):
    Path("deli.py").write_text(CONFIGURES + line)
    shop.order("bad")
    worker = shop.run(f"deli:{handler}", "--attempts", "1", "--no-follow")
    assert worker.await_end() == 3
    log = worker.log.read_text()
    assert ("attempt 1 failed" in log, "has parked stream '" in log) == (logs_failure, logs_parking)


@as_process
@pytest.mark.parametrize("words", ["actor run deli:Acceptor n1", "node run n1 --machines votes=deli:Votes"])
def test_an_actor_and_a_node_keep_their_logs(shop, words):
    Path("deli.py").write_text(f"{CONFIGURES}configure()")
    process = Command([*words.split(), "--members", "n1", "--cluster", shop.name], shop)
    process.await_ready()
    assert (process.end(signal.SIGTERM), "is stopping" in process.log.read_text()) == (0, True)


@as_process
@pytest.mark.parametrize("character", ["\r", "\N{NO-BREAK SPACE}", "\N{ZERO WIDTH JOINER}", "\x1b"])
def test_an_unprintable_error_keeps_its_traceback(shop, character):
    Path("deli.py").write_text("def cook(entry):\n    raise ValueError(entry.value)")
    shop.order(f"502{character}\nBad Gateway")
    text = shop.run("deli:cook", "--attempts", "1", "--no-follow")
    assert text.await_end() == 3
    assert "\n    raise ValueError(entry.value)\n" in text.log.read_text()
    assert character not in text.log.read_text()
    shop.client.consumer(shop.name).retry()
    as_json = shop.run("deli:cook", "--attempts", "1", "--no-follow", "--log-format", "json")
    assert as_json.await_end() == 3
    records = map(json.loads, as_json.log.read_text().splitlines()[:-1])
    assert ["\n    raise ValueError(" in each["traceback"] for each in records if "traceback" in each] == [True]


LATER_ENVELOPE = """

class Envelope(Envelope):
    handle = staticmethod(lambda function, message: function(message))
"""


@pytest.fixture
def later_pykka(tmp_path, monkeypatch):
    """Give new processes a Pykka whose loop needs a further attribute of its envelopes."""
    later = shutil.copytree(Path(pykka.__file__).parent, tmp_path / "later/pykka")
    call = "self._handle_receive(envelope.message)"
    loop = (later / "_actor.py").read_text()
    assert call in loop
    (later / "_actor.py").write_text(loop.replace(call, "envelope.handle(self._handle_receive, envelope.message)"))
    (later / "_envelope.py").write_text((later / "_envelope.py").read_text() + LATER_ENVELOPE)
    monkeypatch.setenv("PYTHONPATH", str(later.parent), prepend=":")


@as_process
@pytest.mark.usefixtures("later_pykka")
def test_a_worker_needs_only_the_public_messages_of_a_later_pykka(shop):
    Path("deli.py").write_text("def cook(entry): print(entry.value)")
    shop.order("tea")
    worker = shop.run("deli:cook", "--attempts", "1", "--no-follow", is_fork=False)
    assert (worker.await_end(), worker.lines()[1:]) == (0, ["tea"])


@as_process
@pytest.mark.usefixtures("later_pykka")
def test_a_later_pykka_stops_a_subclass_with_a_traceback(shop):
    Path("own.py").write_text("from redpaxos.actors import Acceptor\nclass Own(Acceptor): pass")
    actors = [
        Command(["actor", "run", role, name, "--members", "a1", "--cluster", shop.name], shop, is_fork=False)
        for role, name in (("own:Own", "a1"), ("proposer", "p1"))
    ]
    eventually(lambda: any(each.process.poll() == 1 and "AttributeError" in each.log.read_text() for each in actors))
