"""The drop-in `Lock` cannot reach its cluster through a gateway, and says what to use instead."""

import asyncio

import pytest
import redis
import redis.asyncio

from redpaxos.redis.asyncio.lock import Lock as AsyncLock
from redpaxos.redis.client import Redis
from redpaxos.redis.lock import Lock
from tests.gateway.gateways import write_users

pytestmark = pytest.mark.server

ADVICE = "points at a redpaxos gateway.*redis-py's own lock.*REDPAXOS_REDIS"


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_lock_names_the_gateway_and_both_remedies(gateway, protocol):
    with pytest.raises(redis.ConnectionError, match=ADVICE):
        Lock(gateway.redis(protocol=protocol, decode_responses=True), "job", cluster="demo").acquire()


def test_the_asyncio_lock_gives_the_same_advice(gateway):
    lock = AsyncLock(redis.asyncio.Redis(host="127.0.0.1", port=gateway.number), "job", cluster="demo")
    with pytest.raises(redis.ConnectionError, match=ADVICE):
        asyncio.run(lock.acquire())


def test_the_client_for_django_recognises_a_gateway_with_users(start_gateway, tmp_path, monkeypatch):
    monkeypatch.setenv("REDPAXOS_CLUSTER", "demo")
    gateway = start_gateway(users_file=write_users(tmp_path / "users.toml", shop={"password": "two"}))
    client = Redis("127.0.0.1", gateway.number, username="shop", password="two")
    with client, pytest.raises(redis.ConnectionError, match=ADVICE):
        client.lock("job").acquire()


def test_a_lock_that_reaches_the_cluster_directly_excludes_the_lock_command(gateway, python):
    with Lock(gateway.redis(), "job", timeout=60, cluster=python):
        assert gateway.redis().execute_command("LOCK", "job", "other", 60_000) is None
