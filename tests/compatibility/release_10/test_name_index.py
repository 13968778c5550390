"""A store of 0.10.0 has no index of stream names. Searches by name agree with its log, also once it has one."""

import pytest

from tests.helpers.cluster import Cluster, eventually
from tests.helpers.stores import SAMPLES, unpack

pytestmark = [pytest.mark.compatibility, pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

# Runs a node that writes its index files often.
_SMALL_TABLES = """
import runpy, sys
from redpaxos.storage import name_index, stream_index
stream_index._TABLE_ITEM_COUNT = name_index._TABLE_RUN_COUNT = 200
del sys.argv[1:3]
runpy.run_module("redpaxos", run_name="__main__")
"""


def single_node(redis_server, directory):
    cluster = Cluster(redis_server, directory, ("n1",), directory.name, forks=False)
    program = directory / "python"
    program.write_text(f"#!/bin/sh\nexec '{cluster.python}' -c '{_SMALL_TABLES}' \"$@\"\n")
    program.chmod(0o700)
    cluster.python = str(program)
    return cluster


def fill(client, label):
    for part in range(10):
        names = [f"rare/{label}", *(f"s/{number}/{label}/{part % 7}" for number in range(99))]
        client.append_to_streams({name: [part] for name in names}, timeout=60)


def await_index(cluster, revision):
    def ends(kind):
        suffixes = [file.name.rpartition("-")[2] for file in cluster.data_directory("n1").glob(f"*-{kind}-*")]
        return [suffix for suffix in suffixes if suffix.isdigit() and int(suffix) >= revision]

    eventually(lambda: ends("names") and ends("runs"), 60)


def compare(client, stream_count):
    log = [(entry.revision, entry.stream, entry.version) for entry in client.log(None, timeout=60)]
    versions = sorted({stream: version for _, stream, version in log}.items())
    assert len(versions) == stream_count
    for prefix in ("", "rare/", "s/", "s/17/", "none"):
        listed = [(each.name, each.last_version) for each in client.streams(prefix, timeout=60)]
        assert listed == [each for each in versions if each[0].startswith(prefix)]
        read = [(each.revision, each.stream, each.version) for each in client.log(None, prefix=prefix, timeout=60)]
        assert read == [each for each in log if each[1].startswith(prefix)]


def test_searches_find_the_streams_that_release_10_has_stored(redis_server, tmp_path):
    """The sample holds the result of `fill(client, 1)`."""
    unpack(SAMPLES / "release_10/streams.tar.xz", tmp_path / "streams")
    with single_node(redis_server, tmp_path / "streams") as cluster, cluster.client() as client:
        cluster.start()
        cluster.leader(client)
        compare(client, 694)
        fill(client, 2)
        await_index(cluster, 1200)
        compare(client, 694 * 2)
