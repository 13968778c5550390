"""The lists of a repeated option are joined, and any other option takes its last value."""

import signal
import sys

import pytest

from redpaxos import connect
from redpaxos.cli import cli
from tests.helpers.command_line import CLUSTER, DEADLINE_SECONDS

NODE = "node run n1 --cluster c"


def parse(line):
    """Return the parameters of a subcommand, without running it."""
    group, name, *arguments = line.split()
    return cli.commands[group].commands[name].make_context(name, arguments).params


def test_lists_are_joined(capsys):
    found = parse(f"{NODE} --members n1 --members n2,n3 --members=n3 --roles acceptor --roles learner")
    assert (found["members"], found["roles"]) == (("n1", "n2", "n3"), ("acceptor", "learner"))
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize(
    ("option", "lists", "names", "warns"),
    [
        ("members", "n1,n2,n3 n1", "n1", True),
        ("members", "n1,n2,n3 n1,n4,n5", "n1,n4,n5", True),
        ("members", "n1,n2,n3 n1,n2 n1", "n1", True),
        ("members", "n1 n1,n2,n3", "n1,n2,n3", False),
        ("members", "n1 n2 n3", "n1,n2,n3", False),
        ("members", "n1 n2 n3 n1", "n1,n2,n3", False),
        ("roles", "acceptor,proposer,learner learner", "learner", True),
    ],
)
def test_a_list_that_repeats_a_name_of_each_earlier_one_overrides_them(
    monkeypatch, capsys, *, option, lists, names, warns
):
    monkeypatch.setenv("REDPAXOS_MEMBERS", "n1")
    flags = " ".join(f"--{option} {listed}" for listed in lists.split())
    assert parse(f"{NODE} {flags}")[option] == tuple(names.split(","))
    assert (f"the last --{option} repeats a name" in capsys.readouterr().err) == warns


def test_lists_from_different_sources_override_each_other(monkeypatch, tmp_path):
    (tmp_path / "config").write_text('members = ["n1", "file"]')
    monkeypatch.setenv("REDPAXOS_CONFIG", str(tmp_path / "config"))
    assert parse(NODE)["members"] == ("n1", "file")
    monkeypatch.setenv("REDPAXOS_MEMBERS", "n1, variable")
    assert parse(NODE)["members"] == ("n1", "variable")
    assert parse(f"{NODE} --members n1")["members"] == ("n1",)


def test_the_last_single_value_is_used():
    assert parse("lock run --cluster c --ttl 5 job --ttl 7 echo --ttl 9")["ttl"] == 7


def test_a_machine_that_is_replaced_gives_a_warning(monkeypatch, capsys):
    monkeypatch.setattr(sys, "path", list(sys.path))
    parse(f"{NODE} --members n1 --machines votes=json:One --machines votes=json:Two")
    assert (
        capsys.readouterr().err == "redpaxos: warning: --machines names votes more than once; only the last is used\n"
    )


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_directory_that_was_made_with_the_joined_lists_still_starts(start_node, redis_server):
    first = [start_node(name, "--members", "n1,n2") for name in ("n1", "n2")]
    # The initial members may be corrected until a node has voted, which a committed write proves.
    with connect(redis_server.unix_url, cluster=CLUSTER, timeout=DEADLINE_SECONDS) as client:
        client.propose("bootstrapped")
    assert first[0].end(signal.SIGTERM) == 0
    again = start_node("n1", "--members", "n1,n2", "--members", "n1")
    again.await_ready()
    again.log.await_text("all --members flags are joined")
