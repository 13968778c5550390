"""A node starts without a replicated class only if its stores already have the state of that class."""

import io
from collections import deque

import pytest

import redpaxos
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.source import take_backup
from redpaxos.errors import AddressError, RejectedError
from redpaxos.machines.kv.store import KeyValue
from tests.helpers.cluster import DEADLINE_SECONDS, eventually
from tests.helpers.lottery import Lottery, warnings

pytestmark = pytest.mark.server


class Raises(Lottery):
    def __init__(self):
        raise SystemExit("no settings")


class Bare(Lottery):
    def cancel(self, ticket): ...


BROKEN = [
    ("lottery=no_such:Lottery", "No module named 'no_such'"),
    ({"lottery": Raises}, "no settings"),
    ({"lottery": Bare}, "needs an annotation for 'ticket'"),
]


@pytest.fixture
def serve(redis_server, tmp_path):
    def serve(machines, **options):
        place = {"cluster": tmp_path.name, "redis": redis_server.unix_url, "data_dir": tmp_path / "n1"}
        return redpaxos.serve("n1", members=["n1"], machines=machines, timeout=DEADLINE_SECONDS, **place, **options)

    return serve


@pytest.mark.slow
def test_keys_locks_and_backups_work_without_the_class_and_its_state_is_kept(serve, caplog):
    with serve({"lottery": Lottery}) as node, node.connect() as client:
        eventually(lambda: client.kv.put("key", "value") and client.machine("lottery").proxy(Lottery).all() == {})
        drawn = client.machine("lottery").proxy(Lottery).draw(1)
    for machines, reason in BROKEN:
        with serve(machines) as node, node.connect() as client:
            with client.lock("door"):
                client.kv.put("key", "value")
            lottery = client.machine("lottery").proxy(Lottery)
            with pytest.raises(RejectedError, match=reason):
                lottery.draw(2)
            with pytest.raises(RejectedError, match=reason):
                lottery.all()
            assert reason in "".join(warnings(client))
            assert reason in caplog.text
            file = io.BytesIO()
            take_backup(client, node.config.cluster, file)
            assert BackupFile(file).header.machines == ("lottery",)
    with serve({"lottery": Lottery}) as node, node.connect() as client:
        assert client.machine("lottery").proxy(Lottery).all() == {1: drawn}
        assert warnings(client) == []


@pytest.mark.parametrize(("machines", "reason"), BROKEN)
def test_a_new_node_fails_immediately_and_creates_no_directory(serve, tmp_path, machines, reason):
    with pytest.raises(AddressError, match=reason):
        serve(machines)
    assert not (tmp_path / "n1").exists()


@pytest.mark.slow
def test_a_node_fails_immediately_without_a_machine_on_bytes_or_one_that_it_has_never_run(serve):
    with serve({"bytes": KeyValue}) as node, node.connect() as client:
        client.machine("bytes").call(b"command")
    with pytest.raises(AddressError, match="no settings"):
        serve({"bytes": Raises})
    with pytest.raises(AddressError, match="no settings"):
        serve({"bytes": KeyValue, "lottery": Raises})


class Ambiguous(Lottery):
    paid = deque()  # noqa: RUF012


@pytest.mark.slow
def test_an_ambiguous_class_stops_even_a_node_that_has_its_state_and_no_file_changes(serve, tmp_path):
    def files():
        return {path: path.read_bytes() for path in (tmp_path / "n1").rglob("*") if path.is_file()}

    with serve({"lottery": Lottery}) as node, node.connect() as client:
        client.machine("lottery").proxy(Lottery, timeout=DEADLINE_SECONDS).draw(1)
    before = files()
    with pytest.raises(AddressError, match=r"Ambiguous\.paid with its type"):
        serve({"lottery": Ambiguous})
    assert files() == before
