"""A cluster changes its secret without a pause, because its processes accept a second one."""

import os
from contextlib import ExitStack
from itertools import pairwise

import pytest
from click.testing import CliRunner

import redpaxos
from redpaxos.cli import cli
from redpaxos.cli.child_environment import environment_of
from redpaxos.cli.options import Cluster

pytestmark = pytest.mark.server

MEMBERS = ("n1", "n2", "n3")
OLD, NEW = b"the old\nsecret", b"the new\nsecret"
ROUNDS = ((OLD, None), (OLD, NEW), (NEW, OLD), (NEW, None))


@pytest.fixture(autouse=True)
def _no_variables(monkeypatch):
    for name in [name for name in os.environ if name.startswith("REDPAXOS_")]:
        monkeypatch.delenv(name)


@pytest.fixture
def serve(redis_server, tmp_path):
    """Return a function that starts a node of a cluster that has the name of the test's directory."""

    def serve(name, members=MEMBERS, **secrets):
        options = {"cluster": tmp_path.name, "members": members, "redis": redis_server.url, "data_dir": tmp_path / name}
        return running.enter_context(redpaxos.serve(name, **options, **secrets))

    with ExitStack() as running:
        yield serve


@pytest.mark.prove
def test_clients_of_two_rounds_write_after_each_restart(serve, redis_server, tmp_path):
    nodes = {name: serve(name, secret=OLD) for name in MEMBERS}
    for before, after in pairwise(ROUNDS):
        for name in MEMBERS:
            nodes[name].stop()
            nodes[name] = serve(name, secret=after[0], second_secret=after[1])
            for first, second in (before, after):
                with redpaxos.connect(
                    redis_server.url, cluster=tmp_path.name, secret=first, second_secret=second, timeout=60
                ) as client:
                    client.kv.put("last", name)
                    assert client.kv.get("last").value == name.encode()
    with redpaxos.connect(redis_server.url, cluster=tmp_path.name, secret=OLD, second_secret=NEW) as late:
        assert late.status(timeout=0.5) == []


def test_the_second_secret_is_a_flag_a_variable_a_key_and_an_argument(serve, redis_server, tmp_path, monkeypatch):
    old, new, config = tmp_path / "old", tmp_path / "new", tmp_path / "config.toml"
    old.write_bytes(OLD + b"\n")
    new.write_bytes(NEW + b"\n")
    config.write_text(f"second-secret-file = '{new}'")
    serve("n1", ["n1"], secret=NEW, second_secret_file=old)
    for name, value in {"CLUSTER": tmp_path.name, "REDIS": redis_server.url, "SECRET_FILE": old, "TIMEOUT": 60}.items():
        monkeypatch.setenv(f"REDPAXOS_{name}", str(value))
    with redpaxos.connect(second_secret=NEW) as client:
        client.kv.put("colour", "blue")
    assert "blue" in CliRunner().invoke(cli, ["kv", "get", "colour", "--second-secret-file", str(new)]).stdout
    for variable, path in (("REDPAXOS_SECOND_SECRET_FILE", new), ("REDPAXOS_CONFIG", config)):
        with monkeypatch.context() as changed:
            changed.setenv(variable, str(path))
            assert "blue" in CliRunner().invoke(cli, ["kv", "get", "colour"]).stdout
            with redpaxos.connect() as client:
                assert client.kv.get("colour").value == b"blue"


def test_a_second_secret_needs_a_first_one_and_is_bytes(redis_server):
    with pytest.raises(redpaxos.AddressError, match="requires a primary secret"):
        redpaxos.connect(redis_server.url, cluster="c", second_secret=NEW)
    with pytest.raises(redpaxos.RejectedError, match="the second secret must be bytes, found str"):
        redpaxos.connect(redis_server.url, cluster="c", secret=OLD, second_secret="text")


def test_the_command_under_a_lock_gets_both_secrets(tmp_path):
    (new := tmp_path / "new").write_bytes(NEW)
    cluster = Cluster("c", ("redis://",), b"", second_secret=NEW, second_secret_file=str(new))
    assert environment_of(cluster)["REDPAXOS_SECOND_SECRET_FILE"] == str(new)
