"""`consumer run --handler` under a service manager, with entries that kill it, and beside the previous release."""

import re
import secrets
import signal
from contextlib import ExitStack

import pytest

from redpaxos import connect
from redpaxos.machines.kv.consumers import CLAIMS
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.command_line import DEADLINE_SECONDS, Command

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]


@pytest.fixture
def cluster(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ["n1"], f"crashing-{secrets.token_hex(4)}") as cluster:
        cluster.start()
        cluster.await_settled()
        yield cluster


@pytest.fixture
def client(cluster, redis_server):
    with connect(redis_server.unix_url, cluster=cluster.name, timeout=DEADLINE_SECONDS) as client:
        yield client


@pytest.fixture
def start(cluster, redis_server, tmp_path, monkeypatch, request):
    monkeypatch.syspath_prepend(request.config.rootpath)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("REDPAXOS_CLUSTER", cluster.name)
    monkeypatch.setenv("REDPAXOS_REDIS", redis_server.unix_url)
    words = ["consumer", "run", "kitchen", "--handler", "tests.consumers.crashing_shop:cook", "--http", "127.0.0.1:0"]
    with ExitStack() as held:
        yield lambda *options: Command([*words, *options], held)


def order(client, *values):
    client.append_to_streams({f"order/{number}": [value] for number, value in enumerate(values)})


def end_claims(client):
    """Do what the ttl would, without the wait."""
    client.kv.delete_prefix(f"{CONSUMER_PREFIX}kitchen{CLAIMS}")


@pytest.mark.parametrize(("value", "exit_codes"), [("kills", [-signal.SIGKILL] * 4), ("exits", [1, 1])])
def test_an_entry_that_ends_its_process_is_parked_and_named(client, start, value, exit_codes):
    order(client, value, *["tea"] * 20)
    options = "--concurrency", "4", "--attempts", "4", "--no-follow"
    for code in exit_codes:
        client.stream("late").append("tea")
        worker = start(*options)
        assert worker.await_end() == code
        end_claims(client)
    assert "stream 'order/0' at revision 1" in worker.log.read_text()
    assert start(*options).await_end() == 3
    errors = {"kills": "workers lost while handling this entry: 3", "exits": "SystemExit: bad order"}
    (parked,) = client.consumer("kitchen").status().parked
    assert (parked.revision, parked.error) == (1, errors[value])


def test_a_cancellation_in_a_function_is_an_ordinary_failure(client, start):
    order(client, "is cancelled", "tea")
    worker = start("--attempts", "1", "--no-follow")
    assert worker.await_end() == 3
    assert "cooked 2" in worker.out.read_text()
    assert [each.error for each in client.consumer("kitchen").status().parked] == ["CancelledError"]


def test_a_worker_is_not_ready_until_it_has_joined_again_and_counts_every_call(client, start, tmp_path):
    order(client, "hangs", "tea")
    worker = start()
    worker.out.await_text("waiting")
    assert worker.probes() == (200, 200)
    end_claims(client)
    eventually(lambda: worker.probes() == (200, 503))
    assert "has yet to join again" in worker.get("/ready")[1]
    (tmp_path / "go").touch()
    worker.out.await_text("cooked 2")
    assert worker.probes() == (200, 200)
    eventually(lambda: re.findall(r"^redpaxos_worker_calls_total\S* (\S+)", worker.get("/metrics")[1], re.M) == ["3.0"])
    assert worker.end(signal.SIGTERM) == 0
