"""Real workers get orders of which one in ten is bad, across deploys, kills and an outage."""

import os
import subprocess
import sys
import time
from contextlib import ExitStack
from uuid import UUID

import pytest

import redpaxos
from redpaxos.cli.demo.redis_server import start_child
from tests.helpers.cluster import ACTORS, Cluster, eventually
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.timeout(1200)]

RUN = "run kitchen --handler tests.consumers.bad_orders:cook --concurrency 1 --attempts 3 --retry-parked 20 --ttl 5"
DEAD_LETTER = "--dead-letter", "tests.consumers.bad_orders:bury"


class Shop:
    def __init__(self, held, directory):
        self._held = held
        self.directory = directory
        server = held.enter_context(RedisServer())
        self.cluster = held.enter_context(Cluster(server, directory / "cluster", layout=ACTORS))
        self.cluster.start()
        self.client = held.enter_context(redpaxos.connect(server.unix_url, cluster="test", timeout=120))
        self.kitchen = self.client.consumer("kitchen")
        self.kitchen.run(print, follow=False)
        self.good, self.bad = set(), set()

    def command(self, *words):
        where = "--redis", self.cluster.url, "--cluster", "test"
        return [sys.executable, "-m", "redpaxos", "consumer", *words, *where]

    def start(self, *words):
        with (self.directory / "log").open("a") as log:
            environment = os.environ | {"SHOP": str(self.directory)}
            worker = start_child(self.command(*words), log.fileno(), environment=environment)
        self._held.callback(worker.wait)
        self._held.callback(worker.kill)
        self.until(lambda status: any(name.endswith(f":{worker.pid}") for name in status.workers))
        return worker

    def order(self, count, bad_interval=10):
        end = self.client.end_revision()
        for first in range(end, end + count, 100):
            orders = {}
            for revision in range(first, first + 100):
                is_bad = revision % bad_interval == 0
                (self.bad if is_bad else self.good).add(revision)
                orders[str(UUID(int=revision))] = [{} if is_bad else {"item": "tea"}]
            self.client.append_to_streams(orders)

    def lines(self, name):
        path = self.directory / name
        return path.read_text().splitlines() if path.exists() else []

    def revisions(self, table):
        return set(map(int, self.lines(table)))

    def until(self, holds):
        eventually(lambda: time.sleep(0.2) or bool(holds(self.kitchen.status())), 600)


@pytest.fixture
def shop(tmp_path):
    with ExitStack() as held:
        yield Shop(held, tmp_path)


@pytest.mark.prove
@pytest.mark.parametrize("options", [DEAD_LETTER, ()], ids=["dead letters", "parking"])
def test_three_workers_finish_20000_orders_across_deploys_and_kills(shop, options):
    workers = [shop.start(*RUN.split(), *options) for _ in range(3)]
    for number in range(8):
        shop.order(2500)
        shop.until(lambda _: len(shop.revisions("cooked")) > len(shop.good) - 2000)
        oldest = workers.pop(0)
        if number % 2:
            oldest.kill()
        else:
            oldest.terminate()
            assert oldest.wait(120) == 0
        workers.append(shop.start(*RUN.split(), *options))
    shop.until(lambda status: not status.lag)
    parked = {each.revision for each in shop.kitchen.status().parked}
    assert shop.revisions("cooked") == shop.good
    assert (shop.revisions("buried"), parked) == ((shop.bad, set()) if options else (set(), shop.bad))
    subprocess.run(shop.command("skip", "kitchen", "--all"), check=True)
    shop.until(lambda status: status.next_revision == 20_001)


@pytest.mark.prove
def test_an_outage_of_a_minute_floods_nothing_and_buries_no_good_order(shop):
    for _ in range(3):
        shop.start(*RUN.split(), *DEAD_LETTER)
    (shop.directory / "outage").touch()
    began = time.monotonic()
    shop.order(20_000)
    time.sleep(60)
    seconds = time.monotonic() - began
    call_count = len(shop.lines("refused"))
    message_count = sum("consumer kitchen" in line for line in shop.lines("log"))
    (shop.directory / "outage").unlink()
    shop.until(lambda status: status.next_revision == 20_001)
    assert (shop.revisions("cooked"), shop.revisions("buried")) == (shop.good, shop.bad)
    assert 300 < call_count < 3 * (600 + 50 * seconds)
    assert message_count < 3 * (800 + seconds)
