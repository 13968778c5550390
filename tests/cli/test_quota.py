"""`redpaxos quota`, and what the recipes, jobs, warnings and backups do at the quota. The node runs in this process."""

import io
import json
from contextlib import ExitStack, suppress

import pytest

from redpaxos import RejectedError
from redpaxos.admin.backup.directories import back_up_directories
from redpaxos.admin.backup.file import BackupFile, KeyRecord
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.health import Health
from redpaxos.cli.commands.quota import Size
from redpaxos.client import Client
from redpaxos.machines.standard import STANDARD_MACHINES
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.once import ResultNotStoredError, once
from redpaxos.protocol.settings import Settings
from redpaxos.transport.open import open_transport
from tests.admin.backup.backup_samples import FORMAT_1
from tests.helpers.cluster import eventually
from tests.helpers.command_line import said
from tests.helpers.reports import answer

ADVICE = "redpaxos quota set SIZE"


class Notes:
    text: str = ""

    def write(self, length: int) -> None:
        self.text = "x" * length


class OneNode:
    """A cluster of one node, with a client and the command line."""

    def __init__(self, name, directory, url, redpaxos, **settings):
        self._config = NodeConfig("n1", name, ("n1",), settings=Settings(**settings))
        self._options = ("--cluster", name, "--redis", url, "--timeout", "30")
        self._redpaxos = redpaxos
        self._url = url
        self.directory = directory
        self.start()
        self.client = Client(open_transport(url), name, timeout=30)

    def start(self):
        stores = disk_stores(self.directory, self._config)
        machines = (*STANDARD_MACHINES, ("notes", Notes))
        self.node = Node(self._config, open_transport(self._url), stores, machines=machines)
        self.node.start()

    def run(self, *words):
        return self._redpaxos(*map(str, words), *self._options)

    def quota_bytes(self):
        return json.loads(self.run("quota", "show", "-o", "json").stdout)["quota_bytes"]


@pytest.fixture
def start(redis_server, tmp_path, redpaxos):
    with ExitStack() as stack:

        def start(name, **settings):
            one = OneNode(name, tmp_path / name, redis_server.unix_url, redpaxos, **settings)
            stack.callback(lambda: one.node.stop())  # noqa: PLW0108 - a test may start another node.
            stack.callback(one.client.close)
            return one

        yield start


@pytest.mark.server
def test_a_cluster_that_is_full_says_so_and_can_be_emptied(start):
    one = start("full")
    client = one.client
    eventually(lambda: one.run("quota", "show").stdout == "the state has 0 bytes, 0 % of its quota of 1 GiB\n")
    queue = client.queue("mails")
    for _ in range(2):
        queue.put(b"x" * 1000)
    lowered = one.run("quota", "set", "1KiB")
    assert (lowered.stdout, ADVICE in said(lowered)) == ("the quota is 1 KiB\n", True)
    rejected = one.run("kv", "put", "key", "value")
    assert (rejected.exit_code, ADVICE in said(rejected)) == (3, True)
    for grow in (lambda: queue.put(b""), client.barrier("start", 1).wait):
        with pytest.raises(RejectedError, match=ADVICE):
            grow()
    with client.lock("cleaning"), client.semaphore("some", 2), client.party("all"):
        queue.get().release(delay=0.01)
        for _ in range(2):
            queue.get(timeout=30).done()
    assert one.run("kv", "put", "key", "value").exit_code == 0
    assert one.run("quota", "off").stdout == "the cluster has no quota\n"
    assert one.run("quota", "show").stdout == "the state has 264 bytes, and no quota\n"


@pytest.mark.server
@pytest.mark.slow
def test_status_and_health_report_a_full_cluster_and_still_pass_as_probes(start):
    one = start("reported")

    def is_full():
        results = [one.run(command, "-o", "json") for command in ("status", "health")]
        assert [result.exit_code for result in results] == [0, 0]
        status, health = (json.loads(result.stdout) for result in results)
        assert (status["healthy"], health["healthy"], status["not_ready"]) == (True, True, {})
        assert status["full"] == health["full"] == any(each["kind"] == "quota_full" for each in status["warnings"])
        return status["full"]

    one.run("quota", "set", "100KB")
    one.client.kv.put("old", bytes(85_000))
    assert not is_full()
    with pytest.raises(RejectedError):
        one.client.kv.put("new", bytes(20_000))
    one.client.kv.put("small", b"")
    assert is_full()
    assert one.run("health").stdout.startswith("cluster reported is full: ")
    assert one.run("status", "--check", "--node", "n1").exit_code == 0
    one.client.kv.put("old", b"")
    assert not is_full()


@pytest.mark.server
def test_a_job_during_which_the_quota_is_reached_is_not_run_again(start):
    one = start("jobs")

    one.client.kv.put("large", b"x" * 2000)

    @once(one.client, key="job")
    def job():
        return one.run("quota", "set", "1KB").exit_code

    assert job() == 0
    with pytest.raises(ResultNotStoredError, match="quota"):
        job()


@pytest.mark.server
@pytest.mark.slow
def test_backups_have_the_quota_and_only_the_keys_that_fit_alongside_a_class(start, tmp_path):
    """The directory has a snapshot with the class, and the backup is taken without its code."""
    one = start("saved")
    one.run("quota", "set", "10KB")
    one.client.machine("notes").proxy(Notes).write(6000)
    one.node.stop()
    snapshot = (one.directory / "log.sqlite3-snapshot").read_bytes()
    one.start()
    for number in range(5):
        with suppress(RejectedError):
            one.client.kv.put(f"key{number}", b"x" * 1000)
    assert one.run("backup", tmp_path / "backup").exit_code == 0
    one.node.stop()
    (one.directory / "log.sqlite3-snapshot").write_bytes(snapshot)
    for _ in ("from the earlier snapshot", "from the log alone"):
        back_up_directories([one.directory], "saved", stream := io.BytesIO(), allow_missing_machines=True)
        backup = BackupFile(stream)
        assert (len(list(backup.records(KeyRecord))), backup.header.quota_bytes) == (2, 10_000)
        (one.directory / "log.sqlite3-snapshot").unlink(missing_ok=True)
    again = start("restored")
    assert again.run("restore", tmp_path / "backup").exit_code == 0
    assert again.quota_bytes() == 10_000
    with pytest.raises(RejectedError, match=ADVICE):
        again.client.kv.put("more", b"x" * 1000)


@pytest.mark.server
def test_a_backup_of_an_earlier_release_is_restored_without_a_quota(start):
    one = start("earlier")
    with FORMAT_1.open("rb") as file:
        restore_backup(one.client, BackupFile(file), timeout=30)
    assert one.quota_bytes() == 0


@pytest.mark.parametrize(
    ("text", "size_bytes"), [("5000", 5000), ("2GiB", 2 << 30), ("1.5 mb", 1_500_000), ("512Mi", 512 << 20)]
)
def test_a_size_may_have_a_unit(text, size_bytes):
    assert Size().convert(text, None, None) == size_bytes


@pytest.mark.parametrize("text", ["", "0", "2", "much", "1e9", "5iB", "2GiBs", "٣GiB", "9" * 5000, "1025TiB"])
def test_a_wrong_size_is_a_usage_error(redpaxos, text):
    result = redpaxos("quota", "set", text, "--cluster", "c")
    assert (result.exit_code, "SIZE" in said(result)) == (2, True)


@pytest.mark.parametrize(
    ("state_bytes", "quota_bytes", "is_warned"), [(7999, 10_000, False), (8000, 10_000, True), (5000, 0, False)]
)
def test_the_node_that_has_learned_the_most_warns_from_80_percent(state_bytes, quota_bytes, is_warned):
    behind = answer("n1", slots=1, state_bytes=900, quota_bytes=1000)
    ahead = answer("n2", slots=2, state_bytes=state_bytes, quota_bytes=quota_bytes)
    warnings = Health([behind, ahead, answer("n3")]).early_warnings()
    assert [warning[:2] for warning in warnings] == [("n2", "quota_near")] * is_warned


@pytest.mark.parametrize(
    ("size", "limit", "is_warned"), [(7999, 10_000, False), (8000, 10_000, True), (5000, 0, False)]
)
def test_records_have_a_warning_of_their_own(size, limit, is_warned):
    report = answer("n1", state_bytes=0, quota_bytes=limit, record_bytes=size, record_limit_bytes=limit)
    assert [warning.kind for warning in Health([report]).early_warnings()] == ["record_limit_near"] * is_warned


@pytest.mark.server
@pytest.mark.slow
@pytest.mark.parametrize(("days", "count"), [(0, 0), (0.0001, 1), (1 / 24, 0)])
def test_a_node_warns_if_it_keeps_ids_for_less_than_an_hour(start, caplog, days, count):
    start(f"ids{count}", duplicate_window_days=days)
    assert caplog.text.count("duplicate_window_days is only") == count
