"""What a load balancer's Redis check sees."""

import pytest

from tests.helpers.cluster import eventually

pytestmark = pytest.mark.server


def test_an_idle_gateway_fails_the_check_while_it_is_cut_off(cluster, start_gateway, monkeypatch):
    monkeypatch.setattr("redpaxos.gateway.serving.server._CONTACT_SECONDS", 0.05)
    own = cluster.connect()
    client = start_gateway(lambda: own).raw()
    client("GET", "a")
    cluster.cut_off(own)
    eventually(lambda: client("PING").startswith(b"-TRYAGAIN") and b"role:disconnected" in client("INFO"))
    cluster.reconnect(own)
    eventually(lambda: client("PING") == b"+PONG\r\n" and b"role:master" in client("INFO"))
