"""`log import` appends each line once, in order, with its stream and id."""

import io
import json
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from redpaxos.cli.options import Cluster
from redpaxos.client import thread_of
from redpaxos.errors import OutcomeUnknownError
from redpaxos.protocol.messages.log import IdPosition
from redpaxos.rpc.chains import submit_chain
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually
from tests.helpers.command_line import lines_of

MIXED = [
    *({"value": number} for number in range(4)),
    {"value": None, "stream": "a", "version": 1, "id": "batch", "count": 3},
    {"value": "é", "stream": "a", "version": 2},
    {"value": [], "stream": "b", "version": 1},
    {"value": 7, "id": "single"},
    *({"value": 8, "stream": name} for name in "aabab"),
]
LONG = [{"value": 0}] * 1000


@pytest.fixture
def client(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    with LocalCluster("memory", members=["n1"], settings={"value_bytes": 4096}) as nodes:
        connected = nodes.connect(timeout=60)
        monkeypatch.setattr(Cluster, "connect", lambda *_, **__: nullcontext(connected))
        yield connected


def run(command, **options):
    return CliRunner().invoke(cli, [*command.split(), "--cluster", "demo", "--timeout", "60"], **options)


def imported(lines, encoding="utf-8", ending="\n"):
    with open("events", "wb") as file:
        file.write("".join(json.dumps(line, ensure_ascii=False) + ending for line in lines).encode(encoding))
    return run("log import events -o json")


def counts(result):
    assert result.exit_code == 0, result.stderr
    [summary] = lines_of(result)
    return summary["appended"], summary["skipped"]


def has_exactly(client, lines):
    return [(each.stream, each.value) for each in client.log()] == [
        (each.get("stream", ""), each["value"]) for each in lines
    ]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_entries_keep_their_streams_ids_and_batches(client, encoding):
    assert counts(imported(MIXED, encoding, "\r\n\r\n")) == (13, 0)
    assert client.append_to_streams({"a": [None, "é"], "b": [[]]}, id="batch")["a"][0].is_repeat
    assert client.propose(7, id="single").is_repeat
    assert counts(run("log import - -o json", input=run("log show -o json").stdout)) == (0, 13)
    assert has_exactly(client, MIXED)
    assert run("log streams").stdout.split() == ["5", "a", "3", "b"]
    assert lines_of(run("log streams --prefix b -o json")) == [{"name": "b", "last_version": 3}]
    assert "a producer or an import" in run("log lookup events").stderr


@pytest.mark.parametrize("step", [1, 2, 3])
@pytest.mark.slow
def test_an_import_resumes_after_any_line(client, step):
    for end in range(0, len(MIXED) - step + 1, step):
        assert counts(imported(MIXED[: end + step])) == (step, end)
        assert has_exactly(client, MIXED[: end + step])


@pytest.mark.slow
def test_the_short_pauses_of_a_pipe_do_not_change_the_appends(client, monkeypatch):
    class Pausing(io.RawIOBase):
        def __init__(self, stream, on_pause):
            self.stream, self.on_pause = stream, on_pause

        def readable(self):
            return True

        def readinto(self, buffer):
            self.on_pause()
            line = self.stream.readline()
            buffer[: len(line)] = line
            return len(line)

    monkeypatch.setattr("redpaxos.cli.entry_importer._LINGER_SECONDS", 600)
    monkeypatch.setattr("redpaxos.cli.entry_import.interruptible", lambda *given: io.BufferedReader(Pausing(*given)))
    assert counts(run("log import - -o json", input='{"value": 1}\n' * 1003)) == (1003, 0)
    assert [entry.count for entry in client.log(1001)] == [3, 0, 0]


def test_a_long_file_is_split_at_the_limits(client):
    lines = [{"value": "x" * (number // 1100), "stream": "a", "version": number + 1} for number in range(4500)]
    assert counts(imported(lines[:2500])) == (2500, 0)
    assert counts(imported(lines)) == (2000, 2500)
    assert has_exactly(client, lines)


@pytest.mark.parametrize("before", [[], LONG], ids=["single", "grouped"])
def test_trimmed_lines_are_still_compared(client, before):
    imported(before + MIXED[:3])
    client.trim(len(before) + 4)
    assert imported([*before, MIXED[0], {"value": "changed"}, *MIXED[2:]]).exit_code == 3
    assert counts(imported(before + MIXED)) == (10, len(before) + 3)


def import_around_late_appends(client, monkeypatch, lines, end):
    """Hold back a run's first chain until another run has imported `end` lines, and then resume."""
    held = []

    async def hold(_engine, chain, _timeout):
        held.extend(chain)
        raise OutcomeUnknownError("the leader changed", "")

    with monkeypatch.context() as patch:
        patch.setattr("redpaxos.cli.entry_importer.submit_chain", hold)
        assert imported(lines).exit_code == 5
    assert counts(imported(lines[:end])) == (end, 0)
    thread = thread_of(client)
    for append in held:  # One by one, because a leader that recovers a slot does not check its chain.
        thread.run(submit_chain, thread.engine, [append], 60)
    assert sum(counts(imported(lines))) == len(lines)


@pytest.mark.parametrize("end", range(1, 10))
@pytest.mark.slow
def test_late_appends_of_a_run_with_a_longer_input_repeat_and_reorder_nothing(client, monkeypatch, end):
    monkeypatch.setattr("redpaxos.cli.entry_importer.MAX_VALUE_COUNT", 3)
    lines = [{"value": number, "stream": name} for number, name in enumerate("abaaaaaaba")]
    import_around_late_appends(client, monkeypatch, lines, end)
    assert has_exactly(client, lines)


@pytest.mark.parametrize("batch_id", ["batch", None])
def test_late_appends_repeat_nothing_after_an_input_that_ends_inside_a_batch(client, monkeypatch, batch_id):
    lines = [{"value": 0, "id": batch_id, "count": 3}, *({"value": number} for number in range(1, 6))]
    import_around_late_appends(client, monkeypatch, lines, 1)
    assert sorted(entry.value for entry in client.log()) == list(range(6))


def test_nothing_is_appended_once_imported_ids_have_expired(client, monkeypatch):
    async def look_up(*_):
        return IdPosition(0, 0, first_revision=2, first_id_revision=2)

    imported(MIXED[:3])
    monkeypatch.setattr(thread_of(client).engine.reads, "look_up", look_up)
    assert (imported(MIXED).exit_code, client.end_revision()) == (5, 4)


@pytest.mark.parametrize(
    ("line", "code", "message", "kept_count"),
    [
        ({"value": 2, "stream": "a", "version": 3}, 3, "line 2 has version 3", 1),
        ({"value": 2, "stream": "a", "version": 1}, 3, "line 2 has version 1", 1),
        ({"value": 2, "id": "first"}, 3, "line 2 differs", 1),
        ({"value": "x" * 5000}, 3, "line 2 has 5002 bytes", 0),
        ({"value": 2, "streamId": "a"}, 2, "streamId", 0),
        ({"value": 2, "version": 2}, 2, "needs a stream", 0),
        ({"value": 2, "stream": "b", "version": 0}, 2, "begin at 1", 0),
        ({"value": 2, "id": "x" * 5000}, 2, "line 2", 0),
        ({"value": 2, "id": 7}, 2, "tostring", 0),
        ({"stream": "a"}, 2, "line 2", 0),
    ],
)
@pytest.mark.slow
def test_a_bad_line_stops_the_import_until_it_is_corrected(client, line, code, message, kept_count):
    first = {"value": 1, "stream": "a", "id": "first"}
    result = imported([first, line, {"value": 3}])
    assert (result.exit_code, client.end_revision() - 1) == (code, kept_count)
    assert message in result.stderr
    assert counts(imported([first, {"value": 2}, {"value": 3}])) == (3 - kept_count, kept_count)


def test_propose_mentions_the_command_for_an_export(client):
    assert "log import" in run("propose --lines -", input=json.dumps(MIXED[5])).stderr
    assert "log import" not in run("propose --lines -", input=json.dumps(MIXED[0])).stderr
    assert [entry.value for entry in client.log()] == [MIXED[5], MIXED[0]]


def test_a_version_may_be_written_as_a_float_or_as_text(client):
    lines = [{"value": "1", "stream": "null", "version": version} for version in (1.0, "2")]
    assert counts(imported(lines)) == (2, 0)
    assert has_exactly(client, lines)


@pytest.mark.parametrize("other_value", ["tick", "tock"])
@pytest.mark.parametrize("step", [1, -1])
def test_ids_from_an_import_of_the_same_name_into_another_cluster_hide_no_line(client, other_value, step):
    lines = [{"value": "tick", "id": "events#entry-1"}, {"value": other_value}][::step]
    assert counts(imported(lines)) == (2, 0)
    assert counts(imported(lines)) == (0, 2)
    assert has_exactly(client, lines)


def test_a_line_inserted_before_imported_ones_is_reported_as_out_of_order(client):
    first, second, third = ({"value": name, "id": name} for name in "abc")
    assert not imported([second, third, second]).stderr
    result = imported([first, second, third])
    assert counts(result) == (1, 2)
    assert result.stderr.count("warning") == 1
    assert "line 2 was already in the log" in result.stderr


def transfers(debited="", credited=""):
    """Return the lines of three batches without ids."""
    pairs = [
        ({"value": -cents, "stream": debited, "count": 2}, {"value": cents, "stream": credited}) for cents in (1, 2, 3)
    ]
    return [line for pair in pairs for line in pair]


@pytest.fixture
def small_groups(monkeypatch):
    """Form groups of up to three lines, after three lines of one stream."""
    monkeypatch.setattr("redpaxos.cli.entry_importer.MAX_VALUE_COUNT", 3)


@pytest.mark.parametrize("streams", ["", "aa", "ab"])
@pytest.mark.parametrize("before_count", [0, 4])
def test_a_batch_without_an_id_stays_one_append(client, small_groups, streams, before_count):
    lines = LONG[:before_count] + transfers(*streams)
    assert not imported(lines).stderr
    assert counts(imported(lines)) == (0, len(lines))
    assert has_exactly(client, lines)
    assert [entry.count for entry in client.log(before_count + 1)] == [2, 0] * 3


def test_an_input_that_ends_inside_a_batch_is_reported_and_can_be_resumed(client, small_groups):
    assert "line 3 begins a batch of 2 entries, but its append has only 1" in imported(transfers()[:3]).stderr
    assert counts(imported(transfers())) == (3, 3)
    assert has_exactly(client, transfers())


@pytest.mark.parametrize("end", range(1, 7))
def test_an_import_resumes_one_that_ignored_the_counts_as_release_9_did(client, small_groups, end):
    imported([{"value": line["value"]} for line in transfers()[:end]])
    assert counts(imported(transfers())) == (6 - end, end)
    assert has_exactly(client, transfers())


def test_the_lines_of_a_silent_pipe_are_appended_unless_their_batch_is_incomplete(client, small_groups, monkeypatch):
    lines = LONG[:5] + transfers()

    def import_with_pauses(*pauses):
        """At each pause, so many lines are written, and so many entries must arrive."""
        readable, writable = os.pipe()
        with open(readable, "rb") as source, ThreadPoolExecutor(1) as pool, open(writable, "wb", 0) as sink:
            monkeypatch.setattr("redpaxos.cli.entry_import.open_input", lambda *_: source)
            importing = pool.submit(run, "log import - --id move -o json")
            start = 0
            for end, entry_count in pauses:
                sink.write("".join(json.dumps(line) + "\n" for line in lines[start:end]).encode())
                eventually(lambda count=entry_count: client.end_revision() - 1 == count)
                start = end
        return counts(importing.result())

    monkeypatch.setattr("redpaxos.cli.entry_importer._LINGER_SECONDS", 0)
    assert import_with_pauses((4, 4), (6, 5), (7, 7)) == (7, 0)
    assert import_with_pauses((5, 7), (10, 9), (11, 11)) == (4, 7)
    assert has_exactly(client, lines)
    assert [entry.count for entry in client.log(6)] == [2, 0] * 3


def test_dropped_times_are_mentioned_once(client):
    assert imported([{"value": 1, "time": 1_800_000_000_000}] * 3).stderr.count("times are not imported") == 1


def test_indented_json_is_refused_with_the_remedy(client):
    result = run("log import -", input=json.dumps({"value": 1}, indent=2))
    assert (result.exit_code, "jq -c ." in result.stderr) == (2, True)
