"""A real client of release 3 shares a counter and a queue with a new one, before and after finalization."""

import pytest

import redpaxos.recipes
from redpaxos.paxos.storage.formats import RELEASE
from redpaxos.recipes import EmptyError
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.releases import OldClientError

pytestmark = [pytest.mark.server, pytest.mark.processes]

DRAIN = """
taken = []
while mails.size():
    try:
        with mails.get(timeout=0.05) as item:
            taken.append((item.id, seats.add(timeout=60)))
    except redpaxos.recipes.EmptyError:
        pass
"""


@pytest.mark.slow
def test_old_and_new_clients_share_a_counter_and_a_queue_across_finalization(redis_server, tmp_path, releases, threads):
    """Starts a node and a client of release 3, which takes seconds."""
    with (
        Cluster(redis_server, tmp_path, ["n1"], "beside") as cluster,
        cluster.client() as client,
        releases[3].client(cluster) as old,
    ):
        cluster.start(release=releases[3])
        eventually(lambda: client.kv.put("up", ""), 60)
        mails, seats = client.queue("q", ttl=600), client.counter("c")
        old("import redpaxos.recipes; mails, seats = client.queue('q', ttl=600), client.counter('c')")
        assert (old("seats.add(10)"), seats.add(10)) == (10, 20)
        first, second, third = old("[mails.put(value) for value in 'abc']")
        assert old("held = mails.get(); held.id") == first
        held = mails.get()
        assert (held.id, held.attempt) == (second, 1)

        assert cluster.terminate("n1") == 0
        cluster.start()
        eventually(lambda: client.kv.put("up", "") and client.kv.release == RELEASE, 60)
        assert (seats.add(-5), old("seats.add(-15, timeout=60)")) == (15, 0)
        with mails.get(timeout=20) as item:
            assert (item.id, item.value, item.attempt) == (third, b"c", 1)
            item.release(delay=3600)
        with pytest.raises(EmptyError):
            mails.get(timeout=0)
        waiting = threads.submit(mails.get)
        old("held.release(timeout=60)")
        with waiting.result(20) as item:
            assert (item.id, item.attempt) == (first, 2)
            item.release()
        assert old("with mails.get(timeout=20) as item: pass\nitem.id, item.attempt") == (first, 3)
        held.done()
        assert old("mails.size()") == 1
        with pytest.raises(OldClientError, match="EmptyError"):
            old("mails.get(timeout=0)")

        client.kv.delete_prefix("queue/")
        ids = [mails.put("x") for _ in range(20)]
        draining, names = threads.submit(old, f"{DRAIN}taken"), {"mails": mails, "seats": seats, "redpaxos": redpaxos}
        exec(DRAIN, names)
        items, sums = zip(*names["taken"], *draining.result(60), strict=True)
        assert (sorted(items), sorted(sums)) == (ids, list(range(1, 21)))
