"""A cluster of one process, and consumers on it that run `redpaxos consumer run --handler`."""

import secrets
from contextlib import ExitStack

import pytest
from prometheus_client.parser import text_string_to_metric_families

from redpaxos import connect
from redpaxos.consumers.keys import ConsumerKeys
from tests.helpers.cluster import Cluster
from tests.helpers.command_line import DEADLINE_SECONDS, Command

OWN = "tests.cli.own_handlers"
CLUSTER = "handlers"


class Worker(Command):
    def metrics(self):
        families = text_string_to_metric_families(self.get("/metrics")[1])
        return {
            each.name.removeprefix("redpaxos_worker_"): each.value for family in families for each in family.samples
        }

    def lines(self):
        return self.out.read_text().splitlines()


class Shop(ExitStack):
    """A consumer with streams of its own."""

    def __init__(self, client):
        super().__init__()
        self.client = client
        self.name = f"kitchen-{secrets.token_hex(4)}"
        self.status = client.consumer(self.name).status

    def order(self, *values):
        return [self.client.stream(f"{self.name}/{secrets.token_hex(4)}").append(each) for each in values]

    def run(self, handler, *options, **how):
        path = handler if ":" in handler else f"{OWN}:{handler}"
        prefix = () if "--prefix" in options else ("--prefix", self.name)
        return Worker(["consumer", "run", self.name, "--handler", path, *prefix, *options], self, **how)

    def record(self):
        return ConsumerKeys(self.client.kv, self.name).read(DEADLINE_SECONDS)[0].record

    def exists(self):
        return self.name in [each.name for each in self.client.consumers()]


@pytest.fixture(scope="module")
def shop_client(redis_server, tmp_path_factory):
    with Cluster(redis_server, tmp_path_factory.mktemp(CLUSTER), ["n1"], CLUSTER) as cluster:
        cluster.start()
        cluster.await_settled()
        with connect(redis_server.unix_url, cluster=CLUSTER, timeout=DEADLINE_SECONDS) as client:
            yield client


@pytest.fixture
def shop(shop_client, redis_server, tmp_path, monkeypatch, request):
    monkeypatch.syspath_prepend(request.config.rootpath)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("REDPAXOS_CLUSTER", CLUSTER)
    monkeypatch.setenv("REDPAXOS_REDIS", redis_server.unix_url)
    monkeypatch.setenv("REDPAXOS_HTTP", "127.0.0.1:0")
    monkeypatch.setenv("REDPAXOS_STOP_TIMEOUT", "60")
    with Shop(shop_client) as shop:
        yield shop
