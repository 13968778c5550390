"""A cluster of release 9 whose nodes were all killed under load has every acknowledged write after the upgrade.

Three threads appended to a stream each, one put keys, and a worker of the consumer `kitchen` followed the log. The
consumer `audit` had stopped after the first 12 entries. `acknowledged.json` has what the program was told.
"""

import json
from contextlib import closing

import pytest

from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.store.formats import recorded_release
from redpaxos.storage.journaled import JournalStorage
from tests.helpers.cluster import MEMBERS, eventually
from tests.helpers.member_changes import run
from tests.helpers.stores import SAMPLES, unpack

pytestmark = [pytest.mark.compatibility, pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def opened(directory, node, store):
    return closing(JournalStorage.open(directory / node / f"{store}.sqlite3", cluster="votes", node=node))


def test_the_sample_has_acknowledged_writes_only_as_votes(tmp_path):
    unpack(SAMPLES / "release_9/votes.tar.xz", tmp_path)
    last_revision = json.loads((tmp_path / "acknowledged.json").read_text())["entries"][-1][0]
    voted_slots, learned_ends = [], []
    for node in MEMBERS:
        with opened(tmp_path, node, "acceptor") as acceptor, opened(tmp_path, node, "log") as log:
            assert {recorded_release(store.peer_stores()) for store in (acceptor, log)} == {9}
            voted_slots.append(acceptor.votes(LOG, 0, END_SLOT, 2**30)[-1].slot)
            learned_ends.append(log.learned_end(LOG))
    end_slot, end_revision = max(learned_ends)
    assert max(voted_slots) >= end_slot
    assert last_revision >= end_revision


def test_every_acknowledged_write_the_quota_and_the_consumers_positions_survive(start_on, tmp_path):
    cluster, client = start_on(9, "votes")
    acknowledged = json.loads((tmp_path / "acknowledged.json").read_text())
    client.stream("order/0").append("new")
    first, *others = cluster.logs(client)
    assert others == [first] * 2
    entries = [[entry.revision, entry.stream, entry.version, entry.value] for entry in first]
    assert [entries[revision - 1] for revision, *_ in acknowledged["entries"]] == acknowledged["entries"]
    revision, stream, _, value = acknowledged["entries"][-1]
    assert client.stream(stream).append(value, id=value)[0].revision == revision

    keys = {item.key: int(item.value) for item in client.kv.items("key/")}
    assert keys.items() >= {f"key/{number}": number for number in range(acknowledged["key_count"])}.items()
    eventually(lambda: "300 MiB" in run(cluster, "quota show")[1])

    assert client.consumer("audit").status().next_revision == 13
    kitchen, handled = client.consumer("kitchen"), []
    assert kitchen.status().next_revision >= acknowledged["kitchen_revision"] > 13
    kitchen.run(lambda entry: handled.append(entry.revision), follow=False)
    assert min(handled) >= acknowledged["kitchen_revision"]
    assert {*acknowledged["handled"], *handled} == {entry.revision for entry in first}
