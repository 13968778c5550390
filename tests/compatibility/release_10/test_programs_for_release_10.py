"""Programs that were written for 0.10.0 behave as they did there."""

import gc
import pickle
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

from redpaxos import Decision
from redpaxos.client import Entry


def test_a_seek_to_a_text_is_a_type_error(redpaxos_cluster):
    audit = redpaxos_cluster.consumer("audit")
    audit.run(print, follow=False)
    with pytest.raises(TypeError):
        audit.seek("1")


@pytest.mark.parametrize(("base", "read"), [(Decision, "log"), (Entry, "entries")])
def test_a_subclass_of_an_entry_may_have_its_own_headers(redpaxos_cluster, base, read):
    class Mail(base, frozen=True):
        headers: tuple = ()

    redpaxos_cluster.propose("blue")
    (entry,) = getattr(redpaxos_cluster, read)()
    assert Mail(*msgspec.structs.astuple(entry), ("to",)).headers == ("to",)


def test_the_decision_of_a_decree_survives_a_pickle(redpaxos_cluster):
    decision = redpaxos_cluster.decide("colour", "blue")
    assert pickle.loads(pickle.dumps(decision)) == decision  # noqa: S301


def test_a_value_that_resembles_headers_is_an_ordinary_value(redpaxos_nodes):
    value = '<{"type":"placed"}\n1'
    redpaxos_nodes.publish({"value": value})
    chosen = redpaxos_nodes.chosen()
    assert list(chosen) == ["group", "slot", "revision", "id", "value", "ballot", "time"]
    assert chosen["value"] == value


def test_a_client_keeps_its_lock_when_it_erases_a_stream(redpaxos_cluster):
    redpaxos_cluster.stream("order/1").append("placed")
    with redpaxos_cluster.lock("report") as lock:
        assert redpaxos_cluster.stream("order/1").erase() == 1
        gc.collect()
        assert lock.holds()


def test_a_handoff_after_acquire_is_no_loss(redpaxos_cluster):
    lock = redpaxos_cluster.lock("report")
    assert lock.acquire()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lock.release).result()
    assert not lock.lost.is_set()


def test_a_parked_stream_has_the_error_of_its_handler(redpaxos_cluster):
    redpaxos_cluster.stream("order/1").append({})
    audit = redpaxos_cluster.consumer("audit")
    audit.run(lambda entry: entry.value["item"], follow=False, attempts=1)
    assert [parked.error for parked in audit.status().parked] == ["KeyError: 'item'"]
