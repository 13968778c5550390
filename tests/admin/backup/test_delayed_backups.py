"""Full and incremental backups contain the delayed values, and a restored cluster appends each once."""

from datetime import UTC, datetime

import pytest
import time_machine

from redpaxos import RejectedError
from redpaxos.admin.backup.chain import open_backup
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.scheduled import add_backup
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually

pytestmark = pytest.mark.slow

HOUR = 3600
# A restore sends such a value in several pieces.
LARGE = "x" * 200_000


def restore(client, path):
    with path.open("rb") as file:
        restore_backup(client, open_backup(file), timeout=60)


def one_node(**options):
    return LocalCluster("memory", members=["n1"], **options)


@pytest.mark.parametrize(("index", "expected"), [(0, ["a", "cancelled", "b"]), (1, ["a", "b", "c"])])
def test_a_restored_cluster_appends_what_waited_at_the_backup(tmp_path, index, expected):
    with time_machine.travel(datetime.now(UTC)) as clock:
        with one_node() as nodes:
            client = nodes.connect(timeout=60)
            client.propose("now", id="now")
            for name, hours in (("a", 1), ("cancelled", 3), ("b", 4)):
                client.propose(LARGE, id=name, stream="mails", headers={"name": name}, delay=hours * HOUR)
            full = add_backup(client, "test", tmp_path, 9, incremental=False, timeout=60).path
            clock.shift(2 * HOUR)
            eventually(lambda: client.lookup("a").status == "committed")
            client.propose(LARGE, id="c", stream="mails", headers={"name": "c"}, delay=3 * HOUR)
            assert client.cancel("cancelled")
            incremental = add_backup(client, "test", tmp_path, 9, incremental=True, timeout=60)
            assert incremental.header.previous
        # The values are overdue during the restore.
        clock.shift(9 * HOUR)
        with one_node() as nodes:
            client = nodes.connect(timeout=60)
            restore(client, (full, incremental.path)[index])
            eventually(lambda: client.lookup(expected[-1]).status == "committed")
            entries = [(entry.id, entry.headers, entry.value == LARGE) for entry in client.stream("mails").read()]
            assert entries == [(name, {"name": name}, True) for name in expected]
            assert client.cancel("cancelled") is bool(index)


def test_a_restore_refuses_a_cluster_that_is_older_or_has_delayed_values(tmp_path):
    with one_node() as nodes:
        client = nodes.connect(timeout=60)
        client.propose("tea", delay=HOUR)
        path = add_backup(client, "test", tmp_path, 9, incremental=False, timeout=60).path
        with pytest.raises(RejectedError, match=r"other data \(delayed proposals\)"):
            restore(client, path)
    with one_node(settings={"max_cluster_version": 12}) as nodes:
        client = nodes.connect(timeout=60)
        with pytest.raises(RejectedError, match=r"a backup with delayed proposals requires redpaxos 0\.15"):
            restore(client, path)
        with pytest.raises(RejectedError, match=r"a delayed proposal requires redpaxos 0\.15"):
            client.propose("tea", delay=0)
        assert client.propose("tea").revision == 1
