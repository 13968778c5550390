"""`redpaxos kv`, run against three nodes and a real server: its output, and the exit code of each outcome."""

import json
import subprocess
import sys
from base64 import b64decode

import pytest

from tests.helpers.command_line import CLUSTER, Redpaxos, lines_of, said
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server


def test_get_prints_the_value_that_was_put(cluster: Redpaxos) -> None:
    put = cluster("kv", "put", "colour", "blue ü")
    assert put.exit_code == 0, put.stderr
    got = cluster("kv", "get", "colour")
    assert (got.exit_code, got.stdout) == (0, "blue ü\n")
    for consistency in ("session", "stale"):
        assert cluster("kv", "get", "colour", "--consistency", consistency, "--node", "n1").exit_code == 0
    assert cluster("kv", "ls", "--consistency", "eventual").exit_code == 2


def test_a_value_can_come_from_standard_input_and_be_any_bytes(cluster: Redpaxos) -> None:
    for given, kept in ((b"text\n", b"text"), (b"\xff\x00\n", b"\xff\x00\n"), (b"\xff\x00", b"\xff\x00")):
        assert cluster("kv", "put", "bytes", "-", input=given).exit_code == 0
        assert cluster("kv", "get", "bytes").stdout_bytes == given
        record = lines_of(cluster("kv", "get", "bytes", "-o", "json"))[0]
        assert record.get("value", "").encode() == kept or b64decode(record["value_base64"]) == kept
    assert "\\xff\\x00" in cluster("kv", "ls", "bytes").stdout


def test_a_missing_key_is_exit_code_3(cluster: Redpaxos) -> None:
    result = cluster("kv", "get", "nothing")
    assert (result.exit_code, result.stdout) == (3, "")
    assert "there is no key nothing" in said(result)


def test_compare_and_set_compares_the_revision(cluster: Redpaxos) -> None:
    (created,) = lines_of(cluster("kv", "cas", "turn", "a", "--revision", "0", "-o", "json"))
    assert created["succeeded"] is True
    again = cluster("kv", "cas", "turn", "b", "--revision", "0")
    assert (again.exit_code, again.stdout) == (3, "")
    assert f"last written at revision {created['revision']}" in said(again)
    refused = cluster("kv", "cas", "turn", "b", "--revision", "0", "-o", "json")
    assert (refused.exit_code, lines_of(refused)[0]["current"]["value"]) == (3, "a")
    assert cluster("kv", "cas", "turn", "--delete", "--revision", str(created["revision"])).exit_code == 0
    assert "there is no key turn" in said(cluster("kv", "cas", "turn", "--delete", "--revision", "5"))
    assert cluster("kv", "cas", "turn", "--revision", "5").exit_code == 2


def test_keys_are_listed_by_prefix_and_deleted_by_prefix(cluster: Redpaxos) -> None:
    for key in ("list/b", "list/a", "other"):
        cluster("kv", "put", key, key)
    assert [item["key"] for item in lines_of(cluster("kv", "ls", "list/", "-o", "json"))] == ["list/a", "list/b"]
    assert cluster("kv", "del", "list/", "--prefix").stdout == "2\n"
    assert lines_of(cluster("kv", "del", "list/a", "-o", "json"))[0]["count"] == 0
    assert cluster("kv", "ls", "list/").stdout == ""


def test_an_option_prints_the_previous_value(cluster: Redpaxos) -> None:
    assert "previous" not in lines_of(cluster("kv", "put", "before", "1", "-o", "json"))[0]
    (put,) = lines_of(cluster("kv", "put", "before", "2", "--previous", "-o", "json"))
    assert put["previous"]["value"] == "1"
    assert cluster("kv", "del", "before", "--previous").stdout == f"1\nbefore  2  {put['revision']}\n"
    assert lines_of(cluster("kv", "del", "before", "--previous", "-o", "json"))[0]["previous"] is None
    refused = cluster("kv", "del", "before", "--prefix", "--previous")
    assert (refused.exit_code, "for a single key" in said(refused)) == (2, True)


def test_a_transaction_executes_one_of_its_two_lists(cluster: Redpaxos) -> None:
    text = json.dumps(
        {
            "if": [["version", "once", "=", 0], ["value", "once", "!=", "done"], ["revision", "once", "<", 1]],
            "then": [
                ["put", "once", "done"],
                ["get", "once"],
                ["ls", "once"],
                ["delete", "none"],
                ["delete-prefix", "none"],
            ],
            "else": [["get", "once"]],
        }
    )
    first = cluster("kv", "txn", text, "-o", "json")
    assert first.exit_code == 0, first.stderr
    (branch,) = lines_of(first)
    assert branch["succeeded"] is True
    assert [list(result) for result in branch["results"]] == [
        ["revision"],
        ["items", "more"],
        ["items", "more"],
        ["count"],
        ["count"],
    ]
    second = cluster("kv", "txn", "-", input=text)
    assert second.exit_code == 3
    assert "a condition did not hold" in second.stdout
    assert "once  done" in second.stdout


@pytest.mark.parametrize(
    "text",
    [
        "{",
        '{"when": []}',
        '{"if": [["age", "key", "=", 1]]}',
        '{"if": [["value", "key", "=", 1]]}',
        '{"then": [["put", "key"]]}',
        "[]",
    ],
)
def test_a_malformed_transaction_is_a_usage_error(cluster: Redpaxos, text: str) -> None:
    result = cluster("kv", "txn", text)
    assert result.exit_code == 2
    assert "TRANSACTION" in said(result)
    assert ("lists of lists of words" in said(result)) == (text == "[]")


def test_a_transaction_reads_and_keeps_the_ttl_of_a_key(cluster: Redpaxos) -> None:
    writes = [["put", "t/a", "1", {"ttl": 600}], ["put", "t/a", "2", {"keep_ttl": True}], ["put", "t/b", "3"]]
    text = json.dumps({"then": [*writes, ["ttl", "t/a"], ["ttl", "t/b"], ["ttl", "t/c"]]})
    lines = cluster("kv", "txn", text).stdout.splitlines()
    assert lines[-3:] == ["600.000 s left: t/a", "no time to live: t/b", "there is no key t/c"]
    results = lines_of(cluster("kv", "txn", text, "-o", "json"))[0]["results"][-3:]
    reported = [(result["ttl"], [item["value"] for item in result["items"]]) for result in results]
    assert reported == [(600, ["2"]), (None, ["3"]), (None, [])]
    for wrong in ({"ttl": True}, {"keep_ttl": 1}, {"keep_ttl": True, "ttl": 5}):
        assert cluster("kv", "txn", json.dumps({"then": [["put", "t/a", "4", wrong]]})).exit_code == 2


def test_every_operation_of_a_transaction_prints_its_result(cluster: Redpaxos) -> None:
    operations = [
        ["put", "line/a", "1"],
        ["get", "line/b"],
        ["ls", "line/"],
        ["ls", "none/"],
        ["delete", "line/a"],
        ["delete-prefix", "line/"],
    ]
    done = cluster("kv", "txn", json.dumps({"then": operations}))
    head, *lines = done.stdout.splitlines()
    revision = head.rpartition(" ")[2]
    assert head == f"the conditions held; revision {revision}"
    assert lines == [
        "written: line/a",
        "there is no key line/b",
        f"line/a  1  {revision}",
        "no key begins with none/",
        "1 deleted: line/a",
        "0 deleted: line/…",
    ]


def test_a_transaction_with_too_many_operations_is_a_usage_error_that_names_the_limit(cluster: Redpaxos) -> None:
    operations = [["get", "a"]] * 128
    assert cluster("kv", "txn", json.dumps({"then": operations})).exit_code == 0
    result = cluster("kv", "txn", json.dumps({"then": [*operations, ["get", "b"]]}))
    assert result.exit_code == 2
    assert "'then' has 129 entries, at most 128 are allowed" in said(result)
    assert "at most 128 entries" in " ".join(cluster("kv", "txn", "--help").stdout.split())


@pytest.mark.slow
def test_a_watch_prints_every_change_since_a_revision(cluster: Redpaxos, redis_server: RedisServer) -> None:
    first = lines_of(cluster("kv", "put", "watched/a", "1", "-o", "json"))[0]["revision"]
    cluster("kv", "put", "unwatched", "x")
    cluster("kv", "del", "watched/a")
    command = [sys.executable, "-m", "redpaxos", "kv", "watch", "watched/", "--from-revision", str(first), "-o", "json"]
    command += ["--cluster", CLUSTER, "--redis", redis_server.unix_url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watcher:
        assert watcher.stdout is not None
        seen = [json.loads(watcher.stdout.readline()) for _ in range(2)]
        cluster("kv", "put", "watched/b", "2")
        seen.append(json.loads(watcher.stdout.readline()))
        watcher.kill()
    assert [(change["key"], change["value"]) for change in seen] == [
        ("watched/a", "1"),
        ("watched/a", None),
        ("watched/b", "2"),
    ]


@pytest.mark.slow
def test_a_watch_from_a_revision_that_does_not_exist_yet_warns(cluster: Redpaxos, redis_server: RedisServer) -> None:
    command = [sys.executable, "-m", "redpaxos", "kv", "watch", "--from-revision", "1000000", "--cluster", CLUSTER]
    with subprocess.Popen([*command, "--redis", redis_server.unix_url], stderr=subprocess.PIPE, text=True) as watcher:
        assert watcher.stderr is not None
        line = watcher.stderr.readline()
        watcher.kill()
    assert line.startswith("redpaxos: the store is at revision ")
    assert line.endswith("; waiting for revision 1000000\n")


def test_a_key_that_is_too_long_is_refused(cluster: Redpaxos) -> None:
    result = cluster("kv", "put", "k" * 2000, "x")
    assert result.exit_code == 3
    assert "at most 1024 characters" in said(result)


def test_without_a_cluster_a_request_is_not_done(redpaxos: Redpaxos, redis_server: RedisServer) -> None:
    where = ["--cluster", "nobody", "--redis", redis_server.unix_url, "--timeout", "0.5"]
    assert redpaxos("kv", "put", "a", "b", *where).exit_code == 4
    assert redpaxos("kv", "get", "a", *where).exit_code == 4


def test_a_value_of_exactly_one_mib_is_accepted(cluster):
    assert cluster("kv", "put", "k" * 1024, "-", input=b"\xff" * 2**20).exit_code == 0
    assert cluster("kv", "get", "k" * 1024).stdout_bytes == b"\xff" * 2**20
    assert "the value has 1048577 bytes, at most 1048576 are allowed" in said(
        cluster("kv", "put", "k", "-", input=b"x" * (2**20 + 1))
    )


@pytest.mark.slow
def test_a_transaction_reports_the_reads_that_it_skipped(cluster):
    for number in range(3):
        cluster("kv", "put", f"wide/{number}", "-", input="x" * 800_000)
    reads = [["get", "wide/none"], *(["get", f"wide/{number}"] for number in range(3)), ["ls", "wide/"]]
    lines = cluster("kv", "txn", json.dumps({"then": reads})).stdout.splitlines()
    results = json.loads(cluster("kv", "txn", json.dumps({"then": reads}), "-o", "json").stdout)["results"]
    cluster("kv", "del", "--prefix", "wide/")
    assert [results[0], *results[3:]] == [{"items": [], "more": False}, *[{"omitted": True, "more": True}] * 2]
    assert [line for line in lines[1:] if "xxx" not in line] == [
        "there is no key wide/none",
        "left out, because a transaction reads at most 2 MiB: wide/2; read it with kv get",
        "left out, because a transaction reads at most 2 MiB: the keys that begin with wide/; read them with kv ls",
    ]
