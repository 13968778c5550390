"""The client commands, run against three nodes and a real server: their output, and the exit code of each outcome."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from redpaxos import serve
from redpaxos.admin.health import Health
from redpaxos.admin.report import read_reports
from redpaxos.cli.commands.log import follow_with_retries
from redpaxos.client import Client
from redpaxos.errors import CHECK_NAME_AND_SECRET, NotDoneError
from tests.helpers.cluster import eventually
from tests.helpers.command_line import CLUSTER, DEADLINE_SECONDS, MEMBERS, Redpaxos, lines_of, said
from tests.helpers.histories import LOG, Chronicle, label_of
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server

CHANNEL_KEYS = ["group", "slot", "revision", "id", "value", "ballot", "time"]
# By default, `status` considers a node unresponsive after one second. It returns as soon as all have responded.
STATUS = ("status", "--timeout", str(DEADLINE_SECONDS))


def logged(cluster: Redpaxos, *options: str) -> list[dict[str, object]]:
    """Return the log as JSON."""
    return lines_of(cluster("log", "show", "-o", "json", *options))


@pytest.mark.parametrize(
    ("argument", "value"),
    [
        ("hello", "hello"),
        ("42", 42),
        ('"42"', "42"),
        ('{"a": [1, null, "ü"]}', {"a": [1, None, "ü"]}),
        ("null", None),
        ("NaN", "NaN"),
        ("it's {fine}", "it's {fine}"),
        ("1 2", "1 2"),
    ],
)
@pytest.mark.slow
def test_a_value_is_sent_as_json_if_it_is_valid_and_otherwise_as_a_string(
    cluster: Redpaxos, argument: str, value: object
) -> None:
    result = cluster("propose", argument, "-o", "json")
    assert result.exit_code == 0, result.stderr
    (printed,) = lines_of(result)
    assert printed["value"] == value
    assert printed["mine"] is True
    assert logged(cluster, "--from", str(printed["revision"]))[0]["value"] == value


@pytest.mark.parametrize("text", ["{broken", '{"a": 1', "[1,", '"42', " {broken", "42"])
def test_an_option_sends_text_that_looks_like_json_as_a_string(cluster: Redpaxos, text: str) -> None:
    assert lines_of(cluster("propose", "--string", text, "-o", "json"))[0]["value"] == text
    assert lines_of(cluster("propose", "--string", "-", "-o", "json", input=text))[0]["value"] == text
    assert lines_of(cluster("decide", f"string {text}", text, "--string", "-o", "json"))[0]["value"] == text


def test_ctrl_c_during_a_proposal_prints_how_to_repeat_it(cluster: Redpaxos, monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[str] = []

    def interrupted(client: Client, value: object, *, id: str, **_: object) -> None:
        asked.append(id)
        raise KeyboardInterrupt

    monkeypatch.setattr(Client, "propose", interrupted)
    result = cluster("propose", "1")
    assert (result.exit_code, len(asked)) == (130, 1)
    assert f"propose it again with --id {asked[0]}" in said(result)


def test_a_value_may_come_from_standard_input(cluster: Redpaxos) -> None:
    (printed,) = lines_of(cluster("propose", "-", "-o", "json", input="from a pipe\n"))
    assert printed["value"] == "from a pipe"
    assert cluster("propose", "-", input=b"\xff").exit_code == 2


def test_the_log_prints_the_json_text_of_a_value_unchanged(cluster: Redpaxos) -> None:
    text = '{"b":1.0,"a":1e400,"a":123456789012345678901234567890}'
    revision = lines_of(cluster("propose", text, "-o", "json"))[0]["revision"]
    assert f'"value":{text},' in cluster("log", "show", "-o", "json", "--from", str(revision)).stdout


@pytest.mark.parametrize(
    "digits", ["7" * 5000, "1e99999999999999999999", "-1e99999999999999999999"], ids=["long", "large", "small"]
)
def test_a_number_that_python_cannot_convert_is_a_value_too(cluster: Redpaxos, digits: str) -> None:
    result = cluster("propose", "-o", "json", "--", digits)
    assert f'"value":{digits},' in result.stdout
    assert cluster("log", "show").exit_code == 0


@pytest.mark.parametrize("depth", [101, 200, 100_000])
def test_json_that_is_nested_too_deep_is_refused_and_not_sent_as_a_string(cluster: Redpaxos, depth: int) -> None:
    result = cluster("propose", "-", input="[" * depth + "]" * depth)
    assert result.exit_code == 3
    assert "nested more than 100 deep" in said(result)


def test_the_same_id_is_executed_once(cluster: Redpaxos) -> None:
    first = lines_of(cluster("propose", "once", "--id", "only-once", "-o", "json"))
    again = lines_of(cluster("propose", "once", "--id", "only-once", "-o", "json"))
    assert first == again
    assert cluster("propose", "once", "--id", "only-once").stderr == ""
    assert [entry["id"] for entry in logged(cluster)].count("only-once") == 1


def test_an_id_that_was_used_for_another_value_is_reported(cluster: Redpaxos) -> None:
    cluster("propose", "one", "--id", "used-twice")
    result = cluster("propose", "another", "--id", "used-twice")
    assert (result.exit_code, '"one"' in result.stdout) == (3, True)
    assert "id used-twice was already used" in said(result)


def test_a_value_over_the_limit_is_rejected(cluster: Redpaxos) -> None:
    result = cluster("propose", "-", input=json.dumps("x" * 1_100_000))
    assert result.exit_code == 3
    assert "1100002 bytes" in said(result)


def test_a_decree_has_the_same_value_for_every_client(cluster: Redpaxos) -> None:
    assert cluster("decide", "colour").exit_code == 3
    assert cluster("decide", "colour", "blue", "--mine").exit_code == 0
    later = cluster("decide", "colour", "red", "-o", "json")
    assert later.exit_code == 0
    assert (lines_of(later)[0]["value"], lines_of(later)[0]["mine"], lines_of(later)[0]["decree"]) == (
        "blue",
        False,
        "colour",
    )
    assert cluster("decide", "colour", "red", "--mine").exit_code == 3
    assert 'colour is "blue"' in cluster("decide", "colour").stdout


def test_an_undecided_decree_is_named(cluster: Redpaxos) -> None:
    assert "weather is undecided" in said(cluster("decide", "weather"))


def test_every_node_shows_the_same_log_with_the_keys_of_the_chosen_channel(cluster: Redpaxos) -> None:
    cluster("propose", "to be read everywhere")
    whole = cluster("log", "show", "-o", "json").stdout
    eventually(lambda: {cluster("log", "show", "-o", "json", "--node", name).stdout for name in MEMBERS} == {whole})
    entries = logged(cluster)
    assert [entry["revision"] for entry in entries] == list(range(1, len(entries) + 1))
    assert all(list(entry) == [*CHANNEL_KEYS, "key"] for entry in entries)


def test_a_revision_past_the_end_of_the_log_is_reported(cluster: Redpaxos) -> None:
    end = lines_of(cluster("propose", "the last", "-o", "json"))[0]["revision"] + 1
    assert (cluster("log", "show", "--from", str(end)).stdout, cluster("log", "show", "--from", str(end)).stderr) == (
        "",
        "",
    )
    result = cluster("log", "show", "--from", str(end + 1))
    assert (result.exit_code, result.stdout) == (0, "")
    assert said(result).startswith("redpaxos: the log ends at revision ")
    assert f", so revision {end + 1} does not exist yet; " in said(result)


def test_every_node_shows_every_chosen_slot(cluster: Redpaxos) -> None:
    cluster("propose", "a value", "--id", "shown-by-slot")
    cluster("kv", "put", "shown", "by slot")
    eventually(lambda: "put shown 'by slot'" in cluster("log", "slots").stdout)
    eventually(lambda: len({cluster("log", "slots", "-o", "json", "--node", name).stdout for name in MEMBERS}) == 1)
    records = lines_of(cluster("log", "slots", "-o", "json"))
    assert sorted({record["slot"] for record in records}) == list(range(records[-1]["slot"] + 1)), "no slot is missing"
    values = [record for record in records if record["kind"] == "value" and record["revision"]]
    assert [(value["slot"], value["revision"], value["value"]) for value in values] == [
        (entry["slot"], entry["revision"], entry["value"]) for entry in logged(cluster)
    ]
    (put,) = [record for record in records if record.get("command") == ["put", "shown", "by slot"]]
    opened = [
        record["client"] for record in records if record["kind"] == "open" and record["session"] == put["session"]
    ]
    assert len(opened) == 1
    assert (
        "  put shown 'by slot'  session " in cluster("log", "slots", "--from", str(put["slot"])).stdout.splitlines()[0]
    )


def test_a_slot_past_the_end_of_the_log_is_reported(cluster: Redpaxos) -> None:
    result = cluster("log", "slots", "--from", "1000000")
    assert (result.exit_code, result.stdout) == (0, "")
    assert said(result).endswith(", so slot 1000000 does not exist yet")
    assert cluster("log", "slots", "--from", "-1").exit_code == 2
    assert cluster("log", "slots", "--from", str(2**62)).exit_code == 2


def test_reading_the_log_of_a_missing_node_is_exit_code_4(cluster: Redpaxos) -> None:
    result = cluster("log", "show", "--node", "n7", "--timeout", "0.3")
    assert result.exit_code == 4
    assert "n7" in said(result)


def test_a_proposal_from_redis_cli_is_announced_as_chosen_and_is_in_the_log(
    cluster: Redpaxos, chronicle: Chronicle, redis_server: RedisServer
) -> None:
    chronicle.begin("redis-cli", LOG, ("propose", label_of("by-hand", b'{"hello": "Paxos"}')))
    with redis.Redis.from_url(redis_server.unix_url) as client, client.pubsub() as hearing:
        hearing.subscribe(f"redpaxos:{CLUSTER}:chosen")
        assert hearing.get_message(timeout=5)["type"] == "subscribe"
        client.publish(f"redpaxos:{CLUSTER}:propose", '{"value": {"hello": "Paxos"}, "id": "by-hand"}')
        received = hearing.get_message(timeout=10)["data"].decode()
    assert json.loads(received)["id"] == "by-hand"
    key = "{time}-{revision}".format_map(json.loads(received))
    assert f'{received[:-1]},"key":"{key}"}}' in cluster("log", "show", "-o", "json").stdout.splitlines()


def test_control_characters_of_a_value_do_not_reach_the_terminal(cluster: Redpaxos) -> None:
    printed = cluster("propose", "\x1b[31mred\u202e").stdout
    assert "\x1b" not in printed
    assert "\u202e" not in printed


def test_status_shows_every_node_and_who_leads(cluster: Redpaxos) -> None:
    result = cluster(*STATUS)
    assert result.exit_code == 0, result.output
    assert "is the leader with ballot" in result.stdout
    assert all(name in result.stdout for name in MEMBERS)
    (record,) = lines_of(cluster(*STATUS, "-o", "json"))
    assert record["leader"] in MEMBERS
    assert [(node["node"], sorted(node["actors"])) for node in record["nodes"]] == [
        (name, ["acceptor", "proposer"]) for name in MEMBERS
    ]
    leading = {node["node"] for node in record["nodes"] if node["actors"]["proposer"]["phase"] == "leading"}
    assert leading == {record["leader"]}
    (node,) = lines_of(cluster(*STATUS, "-o", "json", "--node", "n2"))[0]["nodes"]
    assert (node["node"], node["members"], node["actors"]["acceptor"]["admitted"]) == ("n2", list(MEMBERS), True)


def test_an_actor_that_does_not_answer_is_null_in_its_node() -> None:
    reports = [
        {"node": node, "kind": kind, "actors": ["acceptor", "proposer"], "members": ["n1", "n2"], "groups": groups}
        for node, kind, groups in (("n2", "acceptor", 1), ("n1", "acceptor", 2), ("n1", "proposer", 3))
    ]
    assert [report.as_json() for report in read_reports(reports)] == [
        {
            "node": "n1",
            "members": ["n1", "n2"],
            "actors": {"acceptor": {"groups": 2}, "proposer": {"groups": 3}},
            "servers": [],
        },
        {"node": "n2", "members": ["n1", "n2"], "actors": {"acceptor": {"groups": 1}, "proposer": None}, "servers": []},
    ]


def test_status_as_json_has_the_members_and_the_same_form_of_ballot_as_other_commands(cluster: Redpaxos) -> None:
    (record,) = lines_of(cluster(*STATUS, "-o", "json"))
    assert (record["members"], record["silent"]) == (list(MEMBERS), [])
    (proposed,) = lines_of(cluster("propose", "x", "-o", "json"))
    assert record["ballot"] == proposed["ballot"]


def test_status_reports_nodes_that_were_started_with_different_members() -> None:
    reports = [
        {
            "node": node,
            "kind": kind,
            "members": names.split(","),
            "membership": {"number": 0},
            "phase": "leading",
            "leader": "n1",
            "round": 1,
        }
        for node, names in (("n1", "n1,n2,n3"), ("n2", "n1,n2,n3"), ("n4", "n1,n2,n4"))
        for kind in ("acceptor", "proposer")
    ]
    health = Health(reports)
    assert not health.healthy
    assert (
        health.line
        == "nodes were started with different --members and ignore each other: n1, n2 with n1,n2,n3; n4 with n1,n2,n4"
    )


def test_status_reports_nodes_that_do_not_know_the_current_members() -> None:
    reports = [
        {"node": node, "kind": "acceptor", "members": names.split(","), "membership": {"number": number}}
        for node, names, number in (("n1", "n1,n2,n3", 0), ("n2", "n1,n2,n4", 1), ("n4", "n1,n2,n4", 1))
    ]
    assert Health(reports).line == "the members are now n1,n2,n4, but some nodes do not know it yet: n1"


def waiting(node: str, members: list[str], other: str, needed: int) -> dict[str, Any]:
    """Return the report of an acceptor whose store only one other acceptor has registered."""
    admission = {"admitted": False, "acquainted": [other], "acquaintances_needed": needed}
    return {
        "node": node,
        "kind": "acceptor",
        "actors": ["acceptor"],
        "members": members,
        "membership": {"number": 0},
    } | admission


def test_status_reports_acceptors_that_wait_for_others_at_bootstrap() -> None:
    reports = [waiting(node, ["n1", "n2", "n3"], other, 2) for node, other in (("n1", "n2"), ("n2", "n1"))]
    health = Health(reports)
    assert not health.quorum
    assert health.line.startswith(
        "no quorum: 2 of 3 acceptors respond; bootstrap: n1, n2 wait for n3; if one of these has stopped, "
    )


def test_status_reports_how_many_more_nodes_a_bootstrap_of_five_needs() -> None:
    names = ["n1", "n2", "n3", "n4", "n5"]
    reports = [waiting(node, names, other, 3) for node, other in (("n2", "n1"), ("n1", "n2"))]
    assert "; bootstrap: n1, n2 wait for 2 of n3, n4, n5; if" in Health(reports).line
    reports[0]["acquainted"] = ["n1", "n3"]
    assert "; bootstrap: n1 waits for 2 of n3, n4, n5, and n2 waits for 1 of n4, n5; if" in Health(reports).line
    reports[0]["admitted"] = True
    assert "; bootstrap: n1 waits for 2 of n3, n4, n5; if" in Health(reports).line


def test_status_fits_into_80_columns_without_trailing_spaces(cluster: Redpaxos) -> None:
    lines = cluster(*STATUS).stdout.splitlines()
    assert lines[0].split() == ["node", "actors", "phase", "leader", "ballot", "slots", "revision", "refused"]
    assert lines[1].split()[:2] == ["n1", "acceptor,proposer"]
    assert [line for line in lines if len(line) > 80 or line != line.rstrip()] == []


def test_status_lists_refused_messages_below_the_table(cluster: Redpaxos, redis_server: RedisServer) -> None:
    with redis.Redis.from_url(redis_server.unix_url) as client:
        client.publish(f"redpaxos:{{{CLUSTER}.0}}:n2:from:n9", b"no frame")

    def is_listed() -> None:
        # At bootstrap n2 may also have rejected a message that came too early.
        assert re.search(r"^n2 refused: (.*, )?not a frame 2(,|$)", cluster(*STATUS).stdout, re.MULTILINE)

    eventually(is_listed)


def test_status_of_one_node_omits_the_others(cluster: Redpaxos) -> None:
    result = cluster(*STATUS, "--node", "n2")
    assert result.exit_code == 0
    assert ("n2" in result.stdout, "no answer" in result.stdout, "quorum" in result.stdout) == (True, False, False)
    assert "n7 of cluster cli does not respond" in said(cluster("status", "--node", "n7", "--timeout", "0.2"))


def test_status_of_a_cluster_without_nodes_is_exit_code_4(cluster: Redpaxos) -> None:
    result = cluster("status", "--cluster", "ghost")
    assert result.exit_code == 4
    assert said(result).endswith(
        f"no node responds: check that one is running, look for ACL denials in its log, and {CHECK_NAME_AND_SECRET}"
    )


def test_a_health_check_is_about_one_node(cluster: Redpaxos, monkeypatch: pytest.MonkeyPatch) -> None:
    assert cluster(*STATUS, "--check", env={"REDPAXOS_NAME": "n2"}).exit_code == 0
    assert "node n2 is healthy" in cluster(*STATUS, "--check", "--node", "n2").stdout
    assert "node n2 is healthy" in cluster(*STATUS, "--check", "--node", "n2", env={"REDPAXOS_NAME": "n7"}).stdout
    monkeypatch.setattr("redpaxos.cli.commands.status._CHECK_SECONDS", 0.2)
    result = cluster("status", "--check", "--name", "n7")
    assert result.exit_code == 4
    assert "n7 of cluster cli is not healthy" in said(result)


@pytest.mark.parametrize(
    "command",
    [
        ("propose", "x"),
        ("decide", "colour"),
        ("log", "show"),
        ("log", "show", "--node", "n1"),
        ("kv", "put", "a", "1"),
        ("kv", "get", "a"),
        ("lead", "transfer", "n1"),
        ("status",),
        ("status", "--node", "n1"),
        ("status", "--check", "--name", "n1"),
    ],
    ids=" ".join,
)
def test_a_wrong_secret_is_suggested_if_no_node_answers(
    cluster: Redpaxos, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    monkeypatch.setattr("redpaxos.cli.commands.status._CHECK_SECONDS", 0.2)
    secret = tmp_path / "key"
    secret.write_text("not theirs\n")
    result = cluster(*command, "--secret-file", str(secret), env={"REDPAXOS_TIMEOUT": "0.2"})
    assert result.exit_code == 4
    assert CHECK_NAME_AND_SECRET in said(result)


@pytest.fixture
def calm_cluster(redpaxos: Redpaxos, redis_server: RedisServer, tmp_path: Path) -> Iterator[Redpaxos]:
    """Return the command line of three nodes that hold no election, even if a busy machine stalls their leader."""
    settings = {"election_timeout_seconds": 10.0, "request_timeout_seconds": 30.0}
    address = {"REDPAXOS_CLUSTER": "calm", "REDPAXOS_REDIS": redis_server.unix_url, "REDPAXOS_TIMEOUT": "60"}
    options = {"cluster": "calm", "members": MEMBERS, "redis": redis_server.unix_url, "settings": settings}
    run = partial(redpaxos, env=address)

    def assert_healthy() -> None:
        # An actor that is still starting misses the request, and status then waits for its full timeout.
        status = run("status", "--timeout", "2")
        assert status.exit_code == 0, status.output

    with ExitStack() as running:
        for name in MEMBERS:
            running.callback(serve(name, data_dir=tmp_path / name, **options).stop)
        eventually(assert_healthy, 60)
        yield run


def test_another_node_becomes_the_leader(calm_cluster: Redpaxos) -> None:
    """A concurrent election would correctly make a transfer fail, so this cluster holds none."""

    def printed(*arguments: str) -> str:
        result = calm_cluster(*arguments)
        assert result.exit_code == 0, result.output
        return result.stdout

    def leader() -> str:
        return json.loads(calm_cluster("status", "-o", "json").stdout)["leader"]

    former_leader = leader()
    transferee = next(name for name in MEMBERS if name != former_leader)
    assert printed("lead", "transfer", transferee) == f"{transferee} leads\n"
    assert leader() == transferee
    again = printed("lead", "transfer", transferee, "-o", "json")
    assert json.loads(again) == {"cluster": "calm", "leader": transferee}


@pytest.mark.slow
def test_a_node_that_cannot_lead_is_exit_code_4_and_an_invalid_name_is_a_usage_error(cluster: Redpaxos) -> None:
    """The leader waits for three seconds, since a node may be about to start."""

    def is_refused() -> None:
        result = cluster("lead", "transfer", "n7")
        assert result.exit_code == 4
        assert "n7 is not a member, and was not ready in time" in said(result)

    eventually(is_refused, 60)  # A concurrent election produces a different reason.
    assert cluster("lead", "transfer", "acceptors").exit_code == 2


def test_following_the_log_survives_an_outage_and_misses_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    asked: list[int] = []

    def read(first: int) -> Iterator[int]:
        asked.append(first)
        if len(asked) in (2, 3):
            raise NotDoneError("no answer")
        yield from (first, first + 1)

    found = follow_with_retries(read, 5, int)
    assert [next(found) for _ in range(6)] == [5, 6, 7, 8, 9, 10]
    assert asked == [5, 7, 7, 7, 9]
    assert capsys.readouterr().err == "redpaxos: no answer; trying again until the cluster answers\n"


def test_json_with_line_breaks_is_printed_on_one_line(cluster: Redpaxos) -> None:
    value = '{"a":\n{"group":"log","revision":9}\r\n}'
    assert cluster("propose", value, "--id", "lines").exit_code == 0
    (line,) = [line for line in cluster("log", "show", "-o", "json").stdout.split("\n") if '"id":"lines"' in line]
    assert json.loads(line)["value"] == json.loads(value)


@pytest.mark.slow
def test_ctrl_c_and_a_closed_pipe_print_no_error(cluster: Redpaxos, redis_server: RedisServer) -> None:
    """Starts two processes."""
    cluster("propose", "first")
    command = [sys.executable, "-m", "redpaxos", "log", "tail", "--cluster", CLUSTER, "--redis", redis_server.unix_url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as tail:
        assert tail.stdout is not None
        tail.stdout.readline()
        tail.send_signal(signal.SIGINT)
        assert (tail.wait(DEADLINE_SECONDS), tail.communicate()[1]) == (130, b"")
    reading, writing = os.pipe()
    with subprocess.Popen(command, stdout=writing, stderr=subprocess.PIPE) as tail:
        os.close(writing)
        os.close(reading)
        assert (tail.wait(DEADLINE_SECONDS), tail.communicate()[1]) == (141, b"")
