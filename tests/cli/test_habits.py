"""Commands familiar from etcdctl either work, or are usage errors."""

import os
from contextlib import contextmanager

import pytest

from tests.helpers.cluster import eventually
from tests.helpers.command_line import CLUSTER, Output, lines_of, said
from tests.helpers.forks import Fork

pytestmark = pytest.mark.server


@pytest.mark.slow
def test_put_get_by_prefix_list_and_delete(cluster):
    for key in ("shop/a", "shop/b", "shot"):
        assert cluster("kv", "put", key, "1").exit_code == 0
    found = cluster("kv", "get", "--prefix", "shop/", "-o", "json")
    assert [item["key"] for item in lines_of(found)] == ["shop/a", "shop/b"]
    assert cluster("kv", "get", "shop/", "--prefix").stdout == cluster("kv", "ls", "shop/").stdout != ""
    assert cluster("kv", "del", "--prefix", "shop/").stdout == "2\n"
    nothing = cluster("kv", "get", "--prefix", "shop/")
    assert (nothing.exit_code, nothing.stdout) == (0, "")


@pytest.mark.parametrize(
    "before", [("job",), ("job", "--"), ("job", "--ttl", "5"), ("--ttl", "5", "job"), ("--", "job")]
)
@pytest.mark.slow
def test_lock_runs_a_command_without_the_word_run(cluster, before):
    assert cluster("lock", *before, "sh", "-c", 'test "$REDPAXOS_LOCK" = job && exit 9').exit_code == 9


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        (("lock", "job"), "use redpaxos elect NAME HOLDER"),
        (("lock", "release", "true"), "redpaxos lock run NAME COMMAND"),
        (("elect", "chief"), "either HOLDER"),
        (("--cluster", "demo", "health"), "options follow the command"),
        (("lock", "list", "true"), "redpaxos lock ls lists the holders"),
        (("kv", "set", "a", "1"), "No such command 'set'"),
    ],
)
def test_an_unknown_command_is_a_usage_error(cluster, arguments, advice):
    result = cluster(*arguments)
    assert result.exit_code == 2
    assert advice in said(result)


def test_health_performs_a_read_and_no_write(cluster):
    (before,) = lines_of(cluster("kv", "txn", "{}", "-o", "json"))
    assert cluster("health").stdout.startswith("cluster cli is healthy: a linearizable read took ")
    (verdict,) = lines_of(cluster("health", "-o", "json"))
    assert verdict["healthy"]
    assert verdict["read_seconds"] > 0
    assert lines_of(cluster("kv", "txn", "{}", "-o", "json")) == [before]


def test_health_says_what_is_missing(cluster, tmp_path):
    for options, reason in [
        (("--cluster", "other"), "no node responds"),
        (("--redis", f"unix://{tmp_path}/none"), "Redis is running"),
    ]:
        result = cluster("health", "--timeout", "0.1", "-o", "json", *options)
        assert (result.exit_code, lines_of(result)[0]["healthy"]) == (4, False)
        assert reason in said(result)


@contextmanager
def elect(server, *arguments):
    """Run `redpaxos elect` as a process, and yield it with its output."""
    reading, writing = os.pipe()
    process = Fork(["elect", *arguments, "--cluster", CLUSTER, "--redis", server.unix_url], writing)
    os.close(writing)
    output = Output(os.fdopen(reading, "rb"))
    try:
        yield process, output
    finally:
        process.kill()
        process.wait()
        output.await_end()


@pytest.mark.slow
def test_candidates_lead_in_sequence_and_a_listener_sees_each(cluster, redis_server):
    with elect(redis_server, "-l", "chief") as (_, seen):
        seen.await_text("chief has no leader\n")
        with elect(redis_server, "chief", "a", "--ttl", "60") as (first, of_first):
            of_first.await_text("a leads chief, token ")
            seen.await_text("a leads chief")
            with elect(redis_server, "chief", "b", "--ttl", "6", "-o", "json") as (second, of_second):
                eventually(lambda: "chief  b waits" in cluster("lock", "ls").stdout)
                assert of_second.read_text() == ""
                first.terminate()
                assert first.wait(20) == 0
                of_second.await_text('{"lock":"chief","holder":"b","token":')
                seen.await_text("b leads chief")
                cluster("kv", "del", "--prefix", "lock/chief/")
                assert second.wait(30) == 5
                of_second.await_text("'b' has lost the leadership of 'chief'")
