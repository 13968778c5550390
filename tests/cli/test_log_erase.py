"""`log erase` is hard to run by accident, and the other commands show and import erased entries."""

import io
import json
import sys
from contextlib import nullcontext

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from redpaxos.cli.options import Cluster
from redpaxos.errors import HistoryLostError
from redpaxos.testing import LocalCluster
from tests.helpers.command_line import lines_of
from tests.helpers.retention import backup_of


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture
def client(monkeypatch):
    with LocalCluster("memory", members=["n1"]) as nodes:
        connected = nodes.connect(timeout=60)
        connected.append_to_streams({"ann": ["secret", "secret"], "bob": ["kept"]}, id="batch")
        monkeypatch.setattr(Cluster, "connect", lambda *_, **__: nullcontext(connected))
        yield connected


def run(command, **options):
    return CliRunner().invoke(cli, ["log", *command.split(), "--cluster", "demo", "--timeout", "60"], **options)


def erased(client):
    return [entry.revision for entry in client.log() if entry.is_erased]


@pytest.mark.parametrize(
    ("words", "typed", "question", "revisions"),
    [
        ("--stream ann", "\n", "erase 2 entries of stream 'ann'?", []),
        ("--stream ann", "", "erase 2 entries", []),
        ("--stream ann --before 2", "y\n", "erase 1 entry of", [1]),
        ("3 1 3", "y\n", "erase 2 entries?", [1, 3]),
        ("2 --yes", "", "", [2]),
    ],
)
def test_a_terminal_is_asked_first(client, monkeypatch, *, words, typed, question, revisions):
    monkeypatch.setattr(sys, "stdin", Terminal(typed))
    monkeypatch.setattr(sys, "stderr", io.StringIO())
    with pytest.raises(SystemExit) as ended:
        cli.main(["log", "erase", "--cluster", "c", "--timeout", "60", *words.split()])
    assert question in sys.stderr.getvalue()
    assert (erased(client), ended.value.code == 0) == (revisions, bool(revisions))


def test_a_mistake_erases_nothing(client):
    for words in ("", "1 --stream ann", "1 --before 2", "0", "--stream=", "--stream ann --stream bob"):
        assert run(f"erase {words}").exit_code == 2, words
    assert "there is no stream 'an'" in run("erase --stream an").stderr
    assert "nothing was erased" in run("erase 1 4").stderr
    assert "nothing was erased" in run("erase --stream ann --before 4").stderr
    assert erased(client) == []


def test_entries_and_slots_are_shown_without_their_values(client):
    assert lines_of(run("erase --stream ann -o json")) == [{"erased": 2}]
    for command in ("show", "slots"):
        assert run(command).stdout.count("<erased>") == 2
        lines = [line for line in lines_of(run(f"{command} -o json")) if "revision" in line]
        assert [(line.get("erased"), "value" in line) for line in lines] == [(True, False)] * 2 + [(None, True)]


def test_an_export_with_erased_entries_can_be_imported_again_and_again(client, monkeypatch):
    client.propose("secret")
    earlier = run("show -o json").stdout
    client.erase([1, 4])
    exported = run("show -o json").stdout
    with LocalCluster("memory", members=["n1"]) as nodes:
        other = nodes.connect(timeout=60)
        monkeypatch.setattr(Cluster, "connect", lambda *_, **__: nullcontext(other))
        results = [run("import - --id copy -o json", input=text) for text in (exported, exported, earlier)]
        assert [lines_of(result)[0]["appended"] for result in results] == [4, 0, 0]
        assert "cannot be compared" in results[2].stderr
        assert [(each.json, each.version) for each in other.log()] == [
            (each.json, each.version) for each in client.log()
        ]
        assert backup_of(other).header.erased_count == 2


def test_an_import_erases_no_existing_value(client):
    lines = {
        "cannot have a value": {"erased": True, "value": 1},
        "field `value`": {"erased": False},
        "differs": {"erased": True, "id": "batch", "stream": "ann"},
    }
    for problem, line in lines.items():
        assert problem in run("import -", input=json.dumps(line)).stderr
    assert (erased(client), client.end_revision()) == ([], 4)


@pytest.mark.slow
def test_a_wipe_drops_the_history_without_an_option(client):
    client.kv.put("key", "former")
    client.kv.put("key", "present")
    assert run("wipe").exit_code == 0
    with pytest.raises(HistoryLostError):
        next(client.kv.watch("key", 1))
