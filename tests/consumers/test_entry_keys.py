"""An entry's key tells a repeat from a new entry, also after a restore."""

from datetime import UTC, datetime

from msgspec.structs import replace

from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.testing import LocalCluster, make_entry


def keys_of_calls(client):
    """Handle every entry at its second attempt, and return the keys of all calls."""

    def handle(entry):
        keys.append(entry.key)
        assert entry.attempt == 2

    keys = []
    client.consumer("billing").run(handle, follow=False, serial=True)
    return keys


def test_a_key_has_a_fixed_form():
    entry = make_entry("tea", revision=42, time=datetime(2026, 1, 1, tzinfo=UTC))
    assert (entry.key, replace(entry, time_milliseconds=0).key) == ("1767225600000-42", "0-42")


def test_a_key_survives_attempts_and_a_restore_and_differs_at_a_reused_revision(nodes, client, tmp_path):
    tea, soup = client.stream("orders").append("tea", "soup")
    take_backup(client, nodes.name, tmp_path / "backup")
    lost = client.propose("pie", id="pie")
    assert keys_of_calls(client) == [tea.key, tea.key, soup.key, soup.key, lost.key, lost.key]
    with LocalCluster("memory", members=["n1"]) as restored, (tmp_path / "backup").open("rb") as file:
        other = restored.connect(timeout=60)
        restore_backup(other, BackupFile(file))
        new = other.propose("pie", id="pie")
        assert keys_of_calls(other) == [tea.key, tea.key, soup.key, soup.key, new.key, new.key]
        assert [each.key for each in other.entries()] == [tea.key, soup.key, new.key]
    assert (new.revision, len({tea.key, soup.key, lost.key, new.key})) == (lost.revision, 4)
