"""`once prune` states its age limit, and asks in a terminal if the unit may be wrong."""

import io
import json
import sys
import time

import pytest

from redpaxos.cli import cli
from redpaxos.cli.options import Cluster
from redpaxos.testing import LocalCluster


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture(scope="module")
def nodes():
    with LocalCluster("memory", members=["n1"]) as nodes:
        yield nodes


@pytest.fixture
def prune(nodes, monkeypatch, capsys):
    """Return a function that prunes a two-day-old result, and returns the exit code, text and whether it remains."""
    client = nodes.connect()
    at_ms = int((time.time() - 2 * 86400) * 1000)
    client.kv.put("once/job", json.dumps({"state": "done", "token": 1, "result": 1, "at_ms": at_ms}))
    monkeypatch.setattr(Cluster, "connect", lambda _: nodes.connect())

    def prune(words, typed=None):
        if typed is not None:
            monkeypatch.setattr(sys, "stdin", Terminal(typed))
            monkeypatch.setattr(sys, "stderr", Terminal())
        with pytest.raises(SystemExit) as ended:
            cli.main(["once", "prune", "--cluster", "c", "--older-than", *words.split()])
        asked = "" if typed is None else sys.stderr.getvalue()
        return ended.value.code, asked + capsys.readouterr().out, client.kv.get("once/job") is not None

    return prune


@pytest.mark.parametrize(("age", "words"), [("30", "30 seconds"), ("1m", "1 minute"), ("86400", "1 day")])
@pytest.mark.parametrize(("typed", "outcome"), [("n\n", (3, True)), ("\n", (3, True)), ("y\n", (0, False))])
def test_an_ambiguous_age_needs_confirmation_in_a_terminal(prune, age, words, typed, outcome):
    code, text, is_left = prune(age, typed)
    assert f"older than {words}?" in text
    assert (code, is_left) == outcome


@pytest.mark.parametrize(
    ("arguments", "typed", "words"),
    [("30", None, "30 seconds"), ("30 --yes", "", "30 seconds"), ("1d", "", "1 day"), ("0", "", "0 seconds")],
)
def test_other_calls_delete_without_a_prompt_and_state_the_age(prune, arguments, typed, words):
    code, text, is_left = prune(arguments, typed)
    assert (code, is_left) == (0, False)
    assert text.startswith("pruned 1 ")
    assert text.endswith(f"age limit {words}\n")


def test_a_dry_run_states_the_age_without_a_prompt(prune):
    code, text, is_left = prune("30 --dry-run -o json", "")
    assert (code, json.loads(text)["older_than_seconds"], is_left) == (0, 30, True)
