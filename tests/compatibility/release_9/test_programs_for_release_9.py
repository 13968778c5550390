"""Programs that were written for 0.9.0 behave as they did there."""

from concurrent.futures import ThreadPoolExecutor

import msgspec
import pydantic
import pytest

from redpaxos import IdUsedError
from redpaxos.testing import LocalCluster


def test_a_model_is_an_iterable_of_its_fields(redpaxos_cluster):
    class Limits(pydantic.BaseModel):
        low: int = 1
        high: int = 2

    redpaxos_cluster.propose_many(Limits())
    assert dict(entry.value for entry in redpaxos_cluster.log()) == {"low": 1, "high": 2}


def test_a_value_that_resembles_the_mark_of_an_erasure_is_an_ordinary_value(redpaxos_cluster):
    value = {"redpaxos:erased": True}
    for _ in range(2):
        with redpaxos_cluster.producer(id="rows") as producer:
            producer.send(value)
    assert redpaxos_cluster.propose(value, id="once").revision == 2
    with pytest.raises(IdUsedError, match="a different value"):
        redpaxos_cluster.propose("other", id="once")


def test_the_status_of_a_consumer_has_six_fields(redpaxos_cluster):
    audit = redpaxos_cluster.consumer("audit")
    audit.run(print, follow=False)
    assert msgspec.structs.astuple(audit.status()) == ("audit", "", 1, 0, [], [])


class Wrapper:
    def __init__(self, lock):
        self.lock = lock

    def __enter__(self):
        self.lock.__enter__()

    def __exit__(self, *error):
        if not self.lock.lost.is_set():
            self.lock.__exit__(*error)


def test_a_holder_inside_the_with_of_a_wrapper_learns_of_a_release_by_another_thread(redpaxos_cluster):
    lock = redpaxos_cluster.lock("report")
    with ThreadPoolExecutor() as pool, Wrapper(lock):
        pool.submit(lock.release).result()
        assert lock.lost.is_set()


def test_the_with_of_a_wrapper_may_end_on_another_thread(redpaxos_cluster):
    lock = redpaxos_cluster.lock("report")
    with ThreadPoolExecutor() as pool:
        pool.submit(Wrapper(lock).__enter__).result()
    Wrapper(lock).__exit__(None, None, None)
    assert (lock.lost.is_set(), lock.claims()) == (False, [])


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["", "order/"])
def test_a_sole_survivor_can_be_read_as_soon_as_it_has_started(prefix):
    with LocalCluster("memory", members=["n1", "n2"]) as nodes:
        client = nodes.connect(timeout=60)
        client.stream("order/1").append("placed")
        assert list(client.log(node="n1", needs_quorum=True))
        nodes.stop("n2")
        nodes.stop("n1")
        nodes.start("n1")
        assert [entry.value for entry in client.log(prefix=prefix, node="n1", timeout=1.8)] == ["placed"]
