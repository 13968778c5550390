"""A program that trims its log, and a checker that compares a backup with that program's cluster at its moment."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from redpaxos.admin.backup.file import EntryRecord, KeyRecord, StreamRecord


class Payments:
    """Appends to streams. Before it trims the log, it stores the new first revision in a key.

    The keys of a backup thus prove how far its log may be trimmed, whatever the backup itself claims.
    """

    def __init__(self, client, retention_entries=None):
        self.client = client
        self.retention_entries = retention_entries
        self.entries = []
        client.kv.put("position", "1")

    def append(self, batch_count=1):
        for _ in range(batch_count):
            number = len(self.entries)
            values = [f"payment {number + index} {'x' * 100}" for index in range(3)]
            self.entries += self.client.stream(f"account/{number % 7}").append(*values)
        self.client.kv.put("appended", str(len(self.entries)))

    def trim(self, kept_count=0):
        position = len(self.entries) + 1 - kept_count
        self.client.kv.put("position", str(position))
        self.client.trim(position)

    @contextmanager
    def running(self):
        """Append in the background, and trim unless retention does."""
        stopped = Event()

        def run():
            while not stopped.wait(0.02):
                self.append()
                if not self.retention_entries:
                    self.trim(kept_count=20)

        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(run)
            try:
                yield
            finally:
                stopped.set()
            result.result()

    def check(self, backup):
        keys = {key.key: key.value for key in backup.records(KeyRecord)}
        last = backup.header.log_revision
        first = backup.summary.first_revision
        needed = max(int(keys["position"]), last + 1 - (self.retention_entries or last))
        assert first <= needed, "the backup lacks entries at its start"
        assert last >= int(keys["appended"]), "the backup lacks entries at its end"
        records = list(backup.records(EntryRecord))
        saved = [(each.revision, each.stream, each.version, each.json.encode()) for each in records]
        expected = [(each.revision, each.stream, each.version, each.json) for each in self.entries[first - 1 : last]]
        assert [each for each in saved if each[0] >= first] == expected, "the backup lacks entries or their values"
        assert not any("payment" in each.json for each in records if each.revision < first)
        versions = {each.stream: each.version for each in self.entries[:last]}
        assert {each.name: each.last_version for each in backup.records(StreamRecord)} == versions


def at_stage(name, action):
    """Return a progress callback that runs `action` at the first item of a stage."""

    def progress(stage, count, total):
        if (stage, count) == (name, 1):
            action()

    return progress
