"""The command line proposes values for later, lists, cancels and erases them."""

import json
import shlex
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from redpaxos.cli.options import Cluster
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually

LATER = "--at 2100-01-01T12:00+02:00"
DUE = 4_102_480_800_000


@pytest.fixture(autouse=True)
def client(monkeypatch):
    with LocalCluster("memory", members=["n1"]) as nodes:
        connected = nodes.connect(timeout=60)
        monkeypatch.setattr(Cluster, "connect", lambda *_, **__: nullcontext(connected))
        yield connected


def run(command, code=0):
    result = CliRunner().invoke(cli, [*shlex.split(command), "--cluster", "test", "--timeout", "60"])
    assert result.exit_code == code, result.output
    return result.output


def test_a_value_is_listed_until_it_is_cancelled():
    waiting = "id 'a' is waiting until 2100-01-01T10:00:00.000Z\n"
    assert run(f"propose tea --id a --stream s --header k=v {LATER}") == waiting
    assert json.loads(run("propose tea --id a --stream s --delay 0 -o json")) == {
        "id": "a",
        "status": "waiting",
        "due": DUE,
    }
    assert "another value or stream waits" in run(f"propose cake --id a {LATER}", 3)
    assert run("log delayed") == '2100-01-01T10:00:00.000Z  "tea"  id a  stream s\n'
    record = {"id": "a", "due": DUE, "value": "tea", "stream": "s", "headers": {"k": "v"}}
    assert json.loads(run("log delayed -o json")) == record
    assert "waits" in run("log lookup a")
    assert "delayed: 1 waiting, " in run("status")
    assert (run("log cancel a"), run("log delayed")) == ("id 'a' is cancelled\n", "")
    assert run(f"propose tea --id a --stream s {LATER}", 3) == "id 'a' is cancelled\n"
    assert json.loads(run("log cancel b -o json", 3)) == {"id": "b", "cancelled": False}


def test_a_command_and_an_export_have_the_keys_and_an_import_accepts_them(client, tmp_path):
    run("propose now")
    run("propose tea --id a --delay -5s")
    run(f"consumer run keys --no-follow --cluster test -- sh -c 'cat >> {tmp_path}/lines' --")
    export = run("log show -o json")
    for text in (export, (tmp_path / "lines").read_text()):
        assert [json.loads(line)["key"] for line in text.splitlines()] == [entry.key for entry in client.entries()]
    (tmp_path / "export").write_text(export)
    assert json.loads(run(f"log import {tmp_path}/export -o json").splitlines()[-1])["skipped"] == 2


def test_a_proposal_under_an_id_that_is_in_use_is_refused():
    run(f"propose tea --id a {LATER}")
    assert "a delayed value waits under the id 'a'" in run("propose tea --id a", 3)
    run("log cancel a")
    assert "needs a new id" in run("propose tea --id a --delay 1h", 3)


def test_a_delay_has_units_and_a_retry_finds_the_entry(client):
    earliest = datetime.now(UTC) + timedelta(minutes=89)
    assert json.loads(run("propose 1 --delay 1h30m -o json"))["due"] > 1000 * earliest.timestamp()
    run("propose tea --id a --delay 0")
    eventually(lambda: client.lookup("a").status == "committed")
    assert run(f"propose tea --id a {LATER}") == "id 'a' is committed\n"
    assert "already used" in run(f"propose cake --id a {LATER}", 3)


@pytest.mark.parametrize(
    ("options", "code", "cause"),
    [
        ("1 --delay -4000d", 2, "at most ten years"),
        ("1 --delay 1800000000", 2, "ten years"),
        ("1 --at 1800000000", 2, "not a time with a zone"),
        ("1 --at 2100-01-01T12:00", 2, "not a time with a zone"),
        (f"1 --delay 1 {LATER}", 2, "--delay cannot be combined with --at"),
        ("1 --delay 0 --if-last-revision 0", 2, "--if-last-revision"),
        (f"1 {LATER} --stream s --if-version 0", 2, "--if-version"),
        ("--lines - --delay 0", 2, "--lines"),
    ],
)
def test_bad_input_is_refused_with_its_cause(options, code, cause):
    assert cause in run(f"propose {options}", code)
    assert run("log delayed") == ""


def test_erasing_a_stream_without_entries_cancels_its_values():
    run(f"propose tea --stream ann {LATER}")
    assert "erased 0 entries of stream 'ann', and 1 delayed value;" in run("log erase --stream ann")
    assert run("log delayed") == ""
