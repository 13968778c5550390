"""examples/shop.py, and the other short programs that show the main job."""

import re
import shlex
import sqlite3
from contextlib import closing

import pytest

import redpaxos
from redpaxos.testing import LocalCluster, make_entry
from tests.project.examples.programs import run
from tests.project.manual.pages import read
from tests.project.recipe_safety.sources import block_with, example_of

SHOP = read("examples/shop.py")


def test_the_example_is_the_file_of_the_tutorial():
    assert SHOP.endswith(block_with("tutorial.md", "class Kitchen"))


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_its_commands_cook_one_order_and_cancel_the_other(redis_server):
    with LocalCluster(redis_server.url) as nodes:
        variables = (f"REDPAXOS_REDIS={redis_server.url}", f"REDPAXOS_CLUSTER={nodes.name}", "REDPAXOS_TIMEOUT=60")
        runs = [run("env", *variables, *shlex.split(line)) for line in re.findall(r"(?m)^    (redpaxos .*)", SHOP)]
    assert [done.returncode for done in runs] == [0, 0, 0], [done.stderr for done in runs]
    assert runs[-1].stdout.splitlines()[1:] == ["cooking tea", "cancelling an order of customer/bob"]


def test_the_first_example_of_the_package_cooks_its_order(capsys):
    with LocalCluster("memory") as nodes:
        exec(re.sub(r"redpaxos\.connect\(.*?\)", "connect()", example_of(redpaxos)), {"connect": nodes.connect})
    assert capsys.readouterr().out == "cooking tea\n"


@pytest.mark.parametrize("error", [TimeoutError(), ConnectionError(), sqlite3.OperationalError()], ids=repr)
def test_the_manuals_dead_letter_buries_no_order_for_an_outage(error, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    exec(block_with("consumers.md", "def bury").partition("with redpaxos")[0], names := {})
    with closing(names["books"]) as books:
        with pytest.raises(type(error)):
            names["bury"](make_entry({"item": "tea"}), error)
        assert books.execute("SELECT * FROM dead").fetchall() == []
