"""Test the service on three nodes over fakeredis. redpaxos provides the fixtures that have its name."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from app import app
from fastapi.testclient import TestClient

PLACED = {"type": "placed", "item": "tea", "total": "4.50"}
PAID = {"type": "paid"}
CANCELLED = {"type": "cancelled", "reason": "too late"}
PAID_ORDER = {"id": "7", "item": "tea", "total": "4.50", "status": "paid", "version": 2}


@pytest.fixture
def http(redpaxos_nodes, tmp_path, monkeypatch):
    redpaxos_nodes.make_default()  # The application's connect() now reaches these nodes.
    monkeypatch.setenv("ORDERS_DB", str(tmp_path / "orders.sqlite3"))
    with TestClient(app) as client:  # The `with` runs the lifespan.
        yield client


def post(http, event, key):
    return http.post("/orders/7/events", json=event, headers={"Idempotency-Key": key})


def wait_for_orders(http, wanted):
    deadline = time.monotonic() + 30
    while (found := http.get("/orders").json()) != wanted and time.monotonic() < deadline:
        time.sleep(0.02)
    assert found == wanted


def test_an_order_is_placed_before_it_is_paid(http):
    assert post(http, PAID, "a").status_code == 409
    assert post(http, PLACED, "b").json() == {"version": 1}
    assert post(http, PAID, "c").json() == {"version": 2}
    wait_for_orders(http, [PAID_ORDER])


def test_a_retry_appends_nothing_even_after_a_failover(http, redpaxos_nodes):
    post(http, PLACED, "a")
    redpaxos_nodes.stop(redpaxos_nodes.leader())
    redpaxos_nodes.leader()
    assert post(http, PLACED, "a").json() == {"version": 1}
    assert post(http, PLACED | {"item": "cake"}, "a").status_code == 422
    assert redpaxos_nodes.connect().stream("order/7").last_version() == 1


def test_only_one_of_several_concurrent_changes_succeeds(http):
    post(http, PLACED, "a")
    with ThreadPoolExecutor(4) as pool:
        responses = pool.map(post, [http] * 4, [PAID, CANCELLED] * 2, "bcde")
    assert sorted(response.status_code for response in responses) == [200, 409, 409, 409]


def test_a_bad_event_does_not_delay_other_orders(http, redpaxos_nodes):
    redpaxos_nodes.connect().stream("order/6").append({"type": "unknown"})
    post(http, PLACED, "a")
    post(http, PAID, "b")
    wait_for_orders(http, [PAID_ORDER])


def test_an_erased_order_leaves_the_log_and_the_projection(http, redpaxos_nodes):
    post(http, PLACED, "a")
    post(http, PAID, "b")
    wait_for_orders(http, [PAID_ORDER])
    assert [http.delete("/orders/7").status_code for _ in range(2)] == [204, 204]
    wait_for_orders(http, [])
    history = redpaxos_nodes.connect().stream("order/7").read()
    assert [entry.is_erased for entry in history] == [True, True, False]
    assert post(http, PLACED, "c").status_code == 410
