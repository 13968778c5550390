"""Test the projection without the web service."""

import pytest
from projection import Projection

from redpaxos.testing import make_entry

PLACED = {"type": "placed", "item": "tea", "total": "4.50"}
PAID = {"type": "paid"}
PAID_ORDER = {"id": "7", "item": "tea", "total": "4.50", "status": "paid", "version": 2}


def test_a_repeated_event_does_not_bring_an_erased_order_back(tmp_path):
    placed = make_entry(PLACED, stream="order/7", version=1)
    erased = make_entry({"type": "erased"}, stream="order/7", version=2)
    projection = Projection(tmp_path / "orders.sqlite3", "cluster")
    for entry in (placed, erased, placed):
        projection.apply([entry])
    assert projection.orders() == []
    assert b"tea" not in (tmp_path / "orders.sqlite3").read_bytes()


def test_the_projection_ignores_repeated_entries(redpaxos_cluster, tmp_path):
    entries = redpaxos_cluster.stream("order/7").append(PLACED, PAID)
    projection = Projection(tmp_path / "orders.sqlite3", redpaxos_cluster.cluster_id)
    redpaxos_cluster.consumer("orders").run(projection.apply, batch=500, follow=False, fail_fast=True)
    projection.apply(entries[:1])
    assert projection.orders() == [PAID_ORDER]


def test_the_projection_refuses_another_cluster(tmp_path):
    Projection(tmp_path / "orders.sqlite3", "original")
    with pytest.raises(RuntimeError, match="another cluster"):
        Projection(tmp_path / "orders.sqlite3", "restored")
