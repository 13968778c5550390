"""A backup of 0.8.0 with streams, a producer, a batch that a trim has split, and a full quota is restored whole."""

import pytest
from msgspec.structs import replace

from redpaxos.admin.backup.file import DecreeRecord, EntryRecord, KeyRecord, StreamRecord
from tests.compatibility.release_4.hotel import OPTIONS, Hotel
from tests.helpers.cluster import Cluster
from tests.helpers.member_changes import run
from tests.helpers.retention import backup_of, opened
from tests.helpers.stores import SAMPLES, unpack

pytestmark = [pytest.mark.compatibility, pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def content_of(backup):
    keys = [replace(key, ttl_milliseconds=bool(key.ttl_milliseconds)) for key in backup.records(KeyRecord)]
    others = [list(backup.records(kind)) for kind in (StreamRecord, EntryRecord, DecreeRecord)]
    return keys, others, backup.header.quota_bytes, backup.header.log_revision, backup.summary.first_revision


def test_the_backup_is_restored_whole_into_nodes_with_smaller_limits(redis_server, tmp_path):
    unpack(SAMPLES / "release_8/backup.tar.xz", tmp_path)
    file = tmp_path / "streams.backup"
    with Cluster(redis_server, tmp_path, ["n1"], "restored-8") as cluster, cluster.client() as client:
        cluster.configure(value_bytes=65536, batch_bytes=65536)
        cluster.start(options=OPTIONS)
        cluster.leader(client)
        code, said = run(cluster, f"restore {file} --timeout 60")
        assert code == 0, said
        assert content_of(backup_of(client)) == content_of(opened(file))
        assert client.machine("hotel").proxy(Hotel).guest_list() == {1: "Ann"}
