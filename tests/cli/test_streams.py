"""Streams and entry times on the command line."""

import re
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from itertools import islice

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from redpaxos.cli.commands import log
from redpaxos.cli.options import Cluster
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Append, Part
from redpaxos.testing import LocalCluster
from redpaxos.tracing.ladder import describe_value
from tests.helpers.cluster import eventually
from tests.helpers.command_line import lines_of, said


@pytest.fixture
def client(monkeypatch):
    with LocalCluster("memory", members=["n1"]) as nodes:
        connected = nodes.connect()
        monkeypatch.setattr(Cluster, "connect", lambda *_, **__: nullcontext(connected))
        yield connected


def run(command, *words):
    return CliRunner().invoke(cli, [*command.split(), *words, "--cluster", "demo"], prog_name="redpaxos")


def shown(command):
    result = run(f"{command} -o json")
    assert result.exit_code == 0, result.stderr
    return [line["value"] for line in lines_of(result)]


def test_propose_appends_to_a_stream_if_its_version_matches(client):
    assert run("propose 1 --stream ann --if-version 0 --id one").stdout.endswith("  stream ann  version 1\n")
    conflict = run("propose 2 --stream ann --if-version 0")
    assert (conflict.exit_code, "stream 'ann' is 1, not 0" in said(conflict)) == (3, True)
    assert run("propose 1 --stream bob --id one").exit_code == 3
    [proposed] = lines_of(run("propose 2 --stream ann -o json"))
    assert (proposed["stream"], proposed["version"]) == ("ann", 2)
    assert proposed | {"key": f"{proposed['time']}-2"} == lines_of(run("log show --from 2 -o json"))[0] | {"mine": True}


def test_lines_are_imported_into_a_stream_once(client, tmp_path):
    file = tmp_path / "two.jsonl"
    file.write_text("1\n2\n")
    assert run("propose --stream ann --if-version 0 --lines", str(file)).stdout.endswith("version 2 of stream ann\n")
    [summary] = lines_of(run("propose --stream ann --if-version 0 -o json --lines", str(file)))
    assert (summary["skipped"], summary["last_version"]) == (2, 2)
    other = run("propose --stream bob --lines", str(file))
    assert (other.exit_code, "same --stream" in said(other), client.end_revision()) == (3, True, 3)


def test_show_selects_by_stream_prefix_and_time(client):
    client.propose("plain")
    [old] = client.stream("account/ann").append("old")
    eventually(lambda: datetime.now(UTC) > old.time + timedelta(milliseconds=2))
    new = client.append_to_streams({"account/ann": ["new"], "account/anna": ["anna"], "audit": ["audit"]})
    since = new["audit"][0].time.isoformat()
    assert shown("log show --stream account/ann") == ["old", "new"]
    assert shown("log show --stream account/ann --from 2") == ["new"]
    assert shown("log show --prefix account/ --since 1h") == ["old", "new", "anna"]
    assert shown(f"log show --since {since}") == ["new", "anna", "audit"]
    assert shown(f"log show --since {since} --stream account/ann") == ["new"]
    assert shown("log show --since 2999-01-01") == shown("log show --stream absent") == []
    found = re.fullmatch(
        r' +5  "audit"  ballot \S+  stream audit  version 1  (\S+Z)\n', run("log show --from 5").stdout
    )
    assert datetime.fromisoformat(found[1]).isoformat() == since
    assert "revision 5  stream audit  version 1" in run("log slots").stdout
    assert [line["version"] for line in lines_of(run("log slots -o json")) if "stream" in line] == [1, 2, 1, 1]


def test_show_says_where_a_trimmed_stream_begins(client):
    client.propose("plain")
    client.stream("ann").append(1, 2, 3)
    client.trim(3)
    result = run("log show --stream ann -o json")
    assert [line["value"] for line in lines_of(result)] == shown("log show --since 1h") == [2, 3]
    assert said(result) == "redpaxos: stream ann begins at version 2: earlier entries are trimmed"
    assert run("log show --stream ann --from 1").exit_code == 3


def test_tail_follows_a_stream_or_a_prefix(client, monkeypatch):
    follow = log.follow_with_retries

    def until_interrupted(*arguments, **options):
        yield from islice(follow(*arguments, **options), 2)
        raise KeyboardInterrupt

    monkeypatch.setattr(log, "follow_with_retries", until_interrupted)
    client.append_to_streams({"bob": ["other"], "ann": range(1, 13)})
    assert [line["value"] for line in lines_of(run("log tail --stream ann -o json"))] == [3, 4]
    assert [line["value"] for line in lines_of(run("log tail --prefix a --from 1 -o json"))] == [1, 2]


def test_the_name_of_a_stream_cannot_control_the_terminal(client):
    for command in ("propose 1 --stream \x1b[2Jann", "log show", "log slots"):
        assert "\\x1b[2Jann" in run(command).stdout


@pytest.mark.parametrize(
    "command",
    [
        "propose 1 --if-version 0",
        "propose 1 --stream ann --if-last-revision 0",
        "propose 1 --stream=",
        f"log show --stream {'x' * 257}",
        "log show --stream ann --prefix a",
        *(f"log show --since={text}" for text in ("", "soon", "20300101", "-1h", "inf", "2030-13-01", "9999999999d")),
    ],
)
def test_a_wrong_option_is_a_usage_error(client, command):
    assert run(command).exit_code == 2
    assert client.end_revision() == 1


def test_a_trace_shows_the_streams_and_conditions_of_an_append():
    append = Append("id", (b"1", b"2", b"3"), True, parts=(Part("ann", 2, 4), Part("bob", 1)))
    described = describe_value(encode_batch(Ballot(1, "n1"), (append,)))
    assert described == "batch(1, 2 to stream ann if version 4, 3 to stream bob)"
