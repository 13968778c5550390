"""Full and incremental backups contain the delayed values, and a restored cluster appends each once."""

import subprocess
from datetime import UTC, datetime, timedelta

import pytest
import time_machine

from redpaxos import RejectedError
from redpaxos.admin.backup.chain import open_backup
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.scheduled import add_backup
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually
from tests.project.manual.pages import blocks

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
    with one_node(settings={"max_cluster_version": 15}) as nodes:
        client = nodes.connect(timeout=60)
        with pytest.raises(RejectedError, match=r"this backup with delayed proposals requires redpaxos 0\.16"):
            restore(client, path)
        assert client.propose("tea").revision == 1


@pytest.mark.parametrize("release", [15, 16])
def test_entries_and_waiting_values_keep_their_keys_through_a_restore(tmp_path, release):
    def keys_after(client, last_id):
        eventually(lambda: client.lookup(last_id).status == "committed")
        return {entry.id: entry.key for entry in client.log()}

    def restored_keys():
        with one_node() as nodes:
            client = nodes.connect(timeout=60)
            restore(client, path)
            client.propose("lost", id="lost", at=start)  # This is planned again, long after its time.
            eventually(lambda: client.lookup("waiting").status == "committed")
            return keys_after(client, "lost")

    start = datetime.now(UTC)
    with time_machine.travel(start) as clock:
        with one_node(settings={"max_cluster_version": release}) as nodes:
            client = nodes.connect(timeout=60)
            client.propose("entry", id="entry", delay=0)
            client.propose("waiting", id="waiting", stream="mails", delay=HOUR)
            saved = keys_after(client, "entry")
            path = add_backup(client, "test", tmp_path, 9, incremental=False, timeout=60).path
            client.propose("lost", id="lost", at=start)
            clock.shift(timedelta(hours=2))
            original = keys_after(client, "waiting")
        first = restored_keys()
        clock.shift(timedelta(hours=2))
        assert restored_keys() == first
    assert first.items() >= saved.items()
    assert len(set(first.values())) == len(original) == 3
    assert first == original if release == 16 else first != original


def test_a_trimmed_entry_keeps_its_key_through_a_restore(tmp_path):
    with one_node() as nodes:
        client = nodes.connect(timeout=60)
        client.propose("tea", id="tea", delay=0)
        eventually(lambda: client.lookup("tea").status == "committed")
        key = next(client.log()).key
        client.trim(2)
        path = add_backup(client, "test", tmp_path, 9, incremental=False, timeout=60).path
    with one_node() as nodes:
        client = nodes.connect(timeout=60)
        restore(client, path)
        assert client.propose("tea", id="tea").key == key


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_erasing_a_waiting_value_begins_a_new_chain_and_the_manual_finds_the_earlier_files(tmp_path, is_cancelled):
    def add():
        client.propose("more")
        return add_backup(client, "test", tmp_path / "backups", 9, incremental=True, timeout=60)

    (tmp_path / "backups").mkdir()
    with one_node() as nodes:
        client = nodes.connect(timeout=60)
        for stream in ("customer/17", "customer/170", "customer/17/notes", "other"):
            client.propose("private", id=stream, stream=stream, delay=HOUR)
        files = [add()]
        assert client.cancel("other")
        files.append(add())
        assert not is_cancelled or client.cancel("customer/17")
        assert client.stream("customer/17").erase() == (not is_cancelled)
        files += [add(), add()]
    assert [bool(each.header.previous) for each in files] == [False, True, False, True]
    (search,) = (block.text for block in blocks("docs/erasing.md") if "grep" in block.text)
    found = subprocess.check_output(["sh", "-c", search], cwd=tmp_path, text=True).split()
    assert set(found) == {f"backups/{each.path.name}" for each in files[:2]}
