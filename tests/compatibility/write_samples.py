"""`python -m tests.compatibility.write_samples FOLDER`: save sample stores of this version, for test_stores.py."""

import os
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path

import redpaxos
from redpaxos.admin.backup.source import take_backup
from tests.compatibility.release_4.hotel import OPTIONS, Hotel
from tests.helpers.cluster import DEADLINE_SECONDS, Cluster
from tests.helpers.servers import RedisServer


def fill(client):
    for number in range(1, 21):
        client.propose(number, id=f"order-{number}")
    for number in range(100):
        client.kv.put(f"key/{number}", str(number))
    client.decide("kept", 1)
    client.queue("mails").put("to ann")
    client.counter("seats").add(7)
    for room in range(0, 100, 5):
        client.machine("hotel").proxy(Hotel).check_in(room, f"guest {room}")


def write_stores(server, directory, storage):
    """Stop n3, so that it saves a snapshot, and kill the other nodes."""
    os.environ["REDPAXOS_STORAGE"] = storage
    with (
        Cluster(server, directory, name="kept", forks=False) as cluster,
        redpaxos.connect(server.unix_url, cluster=cluster.name, timeout=DEADLINE_SECONDS) as client,
    ):
        cluster.start(options=OPTIONS)
        fill(client)
        (directory / "cluster-id").write_text(client.status()[0]["cluster_id"])
        take_backup(client, cluster.name, directory / "kept.backup", timeout=DEADLINE_SECONDS)
        assert cluster.terminate("n3") == 0
    for node in cluster.members:
        cluster.log(node).unlink()


def main(folder):
    folder.mkdir()
    for storage in ("journal", "sqlite"):
        directory = Path(tempfile.mkdtemp())
        with RedisServer() as server:
            write_stores(server, directory, storage)
        with tarfile.open(folder / f"{storage}.tar.xz", "w:xz") as archive:
            for path in sorted(directory.iterdir()):
                archive.add(path, path.name)
        shutil.rmtree(directory)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
