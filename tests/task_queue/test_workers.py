"""Real workers of both libraries on real servers, while processes stop, freeze and die."""

import json
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from ipaddress import ip_address
from pathlib import Path

import pytest
import redis
from cryptography import x509

from redpaxos.task_queue import TaskQueue
from tests.helpers.cluster import ACTORS, Cluster, eventually
from tests.helpers.monitored_nodes import ask
from tests.helpers.servers import RedisServer, Sentinel
from tests.helpers.shops import Shop
from tests.helpers.tls import tls_proxy, write_certificate

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

DEADLINE_SECONDS = 120
LATE = {"task_acks_late": True}
QUEUES = {"celery": "celery.0.celery", "dramatiq": "dramatiq.default"}
KINDS = {"early": ("celery", {}), "late": ("celery", LATE), "dramatiq": ("dramatiq", {})}


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def cluster(stack, tmp_path):
    server = stack.enter_context(RedisServer())
    cluster = stack.enter_context(Cluster(server, tmp_path, ["n1"]))
    cluster.start()
    stack.enter_context(cluster.client()).propose("first", timeout=DEADLINE_SECONDS)
    return cluster


@pytest.fixture
def open_shop(stack, tmp_path):
    def open_shop(cluster, library, settings, source="", **variables):
        own = {"REDPAXOS_CLUSTER": cluster.name, "REDPAXOS_REDIS": cluster.server.url, "BROKER": cluster.server.url}
        variables = own | {"SETTINGS": json.dumps(settings)} | variables
        return stack.enter_context(Shop(library, tmp_path / library, source, **variables))

    return open_shop


def until(holds):
    eventually(holds, DEADLINE_SECONDS)


def await_end(cluster, shop, numbers):
    """Wait until these tasks have finished, and no other can start."""
    until(lambda: shop.counts("finished").keys() >= set(numbers))
    with cluster.client() as client:
        until(TaskQueue(client, QUEUES[shop.library]).is_empty)


def listing(cluster, *options):
    command = [sys.executable, "-m", "redpaxos", "consumer", "ls", "--cluster", cluster.name, "--redis", cluster.url]
    return subprocess.check_output([*command, *options], text=True)


def repeats(shop):
    return {number for number, count in shop.counts("started").items() if count > 1}


@pytest.mark.parametrize("kind", KINDS)
def test_long_tasks_delay_no_other_and_a_graceful_stop_repeats_none(cluster, open_shop, kind):
    shop = open_shop(cluster, *KINDS[kind])
    shop.run("for n in range(2): send(n, 0, 'long')\nfor n in range(2, 70): send(n)")
    busy = shop.worker(2)
    until(lambda: len(shop.counts("started")) == 2)
    idle = shop.worker(2)
    until(lambda: len(shop.counts("finished")) == 68)
    busy.terminate()
    shop.run("for n in range(70, 140): send(n, 0.01)")
    until(lambda: len(shop.counts("finished")) == 138)
    shop.open_gate("long")
    idle.terminate()
    assert [busy.wait(DEADLINE_SECONDS), idle.wait(DEADLINE_SECONDS)] == [0, 0]
    assert len(shop.counts("finished")) == 140
    assert "queue length 0\n" in listing(cluster)
    assert repeats(shop) == set()


@pytest.mark.parametrize("kind", ["late", "dramatiq"])
def test_a_task_that_kills_its_workers_is_parked_and_no_other_is_lost_or_blamed(cluster, open_shop, kind):
    shop = open_shop(cluster, *KINDS[kind], TTL="4")
    shop.run("send(0, 0, 'crash')\nfor n in range(1, 6): send(n)")
    for _ in range(4):
        assert shop.worker(1).wait(DEADLINE_SECONDS) == -signal.SIGKILL
    shop.worker(1)
    await_end(cluster, shop, range(1, 6))
    with cluster.client() as client:
        assert len(client.consumer(QUEUES[shop.library]).status().parked) == 1
    assert shop.counts("started")[0] == 4


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_with_celerys_defaults_no_task_runs_twice_after_a_freeze_and_a_kill(cluster, open_shop, pool):
    shop = open_shop(cluster, "celery", {}, TTL="2")
    shop.run("for n in range(100): send(n, 0.005)")
    first = shop.worker(3, f"--pool={pool}")
    until(lambda: len(shop.events("started")) >= 10)
    shop.signal_all(first, signal.SIGSTOP)
    shop.run("for n in range(100, 200): send(n, 0.005)")
    second = shop.worker(3, f"--pool={pool}")
    until(lambda: any(pid == second.pid for _, pid, _ in shop.events("started")))
    until(lambda: "takes over from the lost worker" in shop.log)
    shop.signal_all(first, signal.SIGCONT)
    shop.signal_all(second, signal.SIGKILL)
    await_end(cluster, shop, ())
    until(lambda: len(shop.counts("finished")) >= 200 - 3)  # The killed worker had at most three.
    assert repeats(shop) == set()


@pytest.mark.parametrize("kind", KINDS)
def test_no_task_is_lost_or_repeated_when_redis_restarts_empty(cluster, open_shop, kind):
    shop = open_shop(cluster, *KINDS[kind], TTL="60")
    shop.run("for n in range(150): send(n, 0.01)")
    shop.worker(3)
    until(lambda: len(shop.events("started")) >= 10)
    cluster.server.restart()
    await_end(cluster, shop, range(150))
    assert repeats(shop) == set()


SENDERS = """
from celery import signals

@app.task(name="retrying", bind=True)
def retrying(task, number):
    if not task.request.retries:
        perform(0, gate="outage")
        raise task.retry(countdown=0)
    perform(number)

@signals.task_postrun.connect
def note_end(**_):
    note("ended", 0)
"""


@pytest.mark.parametrize("program", ["retrying.delay(1)", "(work.si(0, 0, 'outage') | work.si(1)).delay()"])
def test_a_task_with_acks_late_runs_again_if_it_cannot_send_while_celerys_redis_is_down(
    cluster, open_shop, stack, program
):
    broker = stack.enter_context(RedisServer())
    shop = open_shop(cluster, "celery", LATE, SENDERS, BROKER=broker.url)
    shop.run(program)
    shop.worker(1)
    until(lambda: shop.events("started"))
    broker.kill()
    shop.open_gate("outage")
    until(lambda: shop.events("ended") or "raised" in shop.log.lower())
    broker.start()
    await_end(cluster, shop, range(2))
    assert shop.counts("finished")[1] == 1


def test_a_cold_shutdown_returns_the_running_tasks_with_acks_late(cluster, open_shop):
    shop = open_shop(cluster, "celery", LATE, TTL="3600")
    shop.run("for n in range(4): send(n, 0, 'long')")
    first = shop.worker(2)
    until(lambda: len(shop.counts("started")) == 2)
    until(lambda: shop.run("print(app.control.inspect(limit=1).active())").count("'time_start'") == 2)
    first.send_signal(signal.SIGQUIT)
    first.wait(DEADLINE_SECONDS)
    shop.open_gate("long")
    shop.worker(2)
    await_end(cluster, shop, range(4))
    assert repeats(shop) == {0, 1}


STOP_BEFORE_THE_WRITE = """
import signal
from celery import signals

@signals.worker_ready.connect
def stop_at_the_first_job(sender, **_):
    pool = sender.pool._pool
    put = pool._quick_put
    def put_and_stop(job):
        put(job)
        sender.hub.on_tick.add(lambda: pool.outbound_buffer and signal.raise_signal(signal.SIGQUIT))
    if os.environ.get("STOPS"):
        pool._quick_put = put_and_stop
"""


@pytest.mark.parametrize("kind", ["early", "late"])
def test_a_cold_shutdown_returns_a_task_that_no_child_has_got_yet(cluster, open_shop, kind):
    shop = open_shop(cluster, *KINDS[kind], STOP_BEFORE_THE_WRITE, TTL="3600")
    shop.run("send(0)")
    shop.worker(1, STOPS="1").wait(DEADLINE_SECONDS)
    assert not shop.counts("started")
    shop.worker(1)
    await_end(cluster, shop, [0])
    assert repeats(shop) == set()


def test_a_task_that_is_acknowledged_but_not_started_at_a_stop_is_sent_again(cluster, open_shop):
    shop = open_shop(cluster, "celery", {}, TTL="3600")
    shop.run("send(0, 0, 'long')\nsend(1)")
    first = shop.worker(1)
    until(lambda: shop.counts("started"))
    until(lambda: shop.run("print(app.control.ping(limit=1) or '')"))
    cluster.freeze("n1")
    shop.open_gate("long")
    until(lambda: "'args': [1]" in shop.run("print(app.control.inspect(limit=1).reserved())"))
    first.terminate()
    until(lambda: "Warm shutdown" in shop.log)
    cluster.signal("n1", signal.SIGCONT)
    assert first.wait(DEADLINE_SECONDS) == 0
    assert shop.counts("started") == {0: 1}
    shop.worker(1)
    await_end(cluster, shop, range(2))
    assert repeats(shop) == set()


FEATURES = """
from celery import chord, group
from celery.exceptions import Reject

app.conf.result_backend = os.environ["BROKER"]
app.conf.task_routes = {"total": {"queue": "sums"}}
app.conf.beat_schedule = {"tick": {"task": "work", "schedule": 0.5, "args": [-1]}}

@app.task(bind=True, name="double", acks_late=True)
def double(self, number):
    if not self.request.retries:
        raise self.retry(countdown=0.1)
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    return 2 * number

@app.task(name="total")
def total(numbers):
    return sum(numbers)

@app.task(name="limited", rate_limit="20/s")
def limited(number):
    return number
"""
USE_FEATURES = """
inspect = app.control.inspect(timeout=60, limit=1)
assert (double.s(1) | double.s())().get(timeout=60) == 4
assert chord([double.s(n) for n in range(3)], total.s())().get(timeout=60) == 6
assert group(limited.s(n) for n in range(12))().get(timeout=60) == list(range(12))

work.apply_async([1], countdown=3600)
began = time.monotonic()
assert work.apply_async([2], countdown=1).get(timeout=60) == 2 and time.monotonic() - began >= 1
assert list(inspect.scheduled().values()) == [[]]

app.control.revoke("unwanted", reply=True, limit=1, timeout=60)
revoked = work.apply_async([3], task_id="unwanted", countdown=0.1)
revoked.get(timeout=60, propagate=False)
assert revoked.state == "REVOKED"

app.control.add_consumer("added", reply=True, limit=1, timeout=60)
assert work.apply_async([4], queue="added").get(timeout=60) == 4

with app.connection() as connection:
    def on_success(event):
        receiver.should_stop = True
    receiver = app.events.Receiver(connection, handlers={"task-succeeded": on_success})
    receiver.on_consume_ready = lambda *_, **__: send(5)
    receiver.capture(limit=None, timeout=60)
"""


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_celerys_features_work(cluster, open_shop, pool):
    shop = open_shop(cluster, "celery", {}, FEATURES)
    worker = shop.worker(2, f"--pool={pool}", "--queues=celery,sums", "--task-events")
    shop.start("celery", "-A", "shop", "beat")
    shop.run(USE_FEATURES)
    until(lambda: shop.counts("finished")[-1] >= 2)
    assert shop.counts("started").keys() == {-1, 2, 4, 5}
    with cluster.client() as client:
        assert [each.name for each in client.consumers()] == ["celery.0.added", "celery.0.celery", "celery.0.sums"]
    worker.terminate()
    assert worker.wait(DEADLINE_SECONDS) == 0


def test_a_running_application_switches_and_switches_back(cluster, open_shop):
    shop = open_shop(cluster, "celery", {})
    old = shop.worker(2, NATIVE="1")
    shop.run("for n in range(30): send(n, 0, 'long' if n < 2 else '')", NATIVE="1")
    until(lambda: shop.run("print(app.control.inspect(limit=1).active())", NATIVE="1").count("'time_start'") == 2)
    new = shop.worker(2)
    old.terminate()
    until(lambda: len(shop.counts("finished")) >= 10)
    shop.open_gate("long")
    old.wait(DEADLINE_SECONDS)
    shop.run("for n in range(30, 40): send(n)", NATIVE="1")
    shop.run("for n in range(40, 50): send(n)")
    await_end(cluster, shop, range(50))
    new.terminate()
    new.wait(DEADLINE_SECONDS)

    shop.run("for n in range(50, 60): send(n)\nwork.apply_async([60], countdown=3600)")
    until(lambda: json.loads(listing(cluster, "-o", "json"))["queue_length"] == 10)
    shop.worker(2, NATIVE="1")
    assert shop.run("import redpaxos.celery\nprint(redpaxos.celery.move_to_redis(app, 'celery'))", NATIVE="1") == "11"
    await_end(cluster, shop, range(60))
    until(lambda: "'args': [60]" in shop.run("print(app.control.inspect(limit=1).scheduled())", NATIVE="1"))
    assert repeats(shop) == set()


def test_time_limits_expired_tasks_and_new_children_leave_the_pool_its_room(cluster, open_shop):
    shop = open_shop(cluster, "celery", {})
    shop.run(
        "for n in range(2): work.apply_async([n, 3600], time_limit=0.5)\n"
        "for n in range(2, 60): work.apply_async([n], expires=0.001)\n"
        "for n in range(300, 310): send(n)"
    )
    shop.worker(2, "--autoscale=2,0", "--max-tasks-per-child=3")
    await_end(cluster, shop, range(300, 310))
    assert sorted(shop.counts("finished").elements()) == list(range(300, 310))


def test_a_worker_that_cannot_use_its_queue_stops_with_the_reason(cluster, open_shop):
    with cluster.client() as client:
        client.consumer(QUEUES["celery"]).run(print, prefix="other", follow=False)
    shop = open_shop(cluster, "celery", {})
    assert shop.worker(1).wait(DEADLINE_SECONDS) == 1
    assert "has the prefix 'other'" in shop.log


def check_both_libraries(cluster, open_shop, fault, settings, **variables):
    """Let tasks run before and after a fault, and check that all went through the cluster."""
    shops = [open_shop(cluster, each, settings, TTL="600", **variables) for each in QUEUES]
    for shop in shops:
        shop.worker(1)
        shop.run("send(0)")
    until(lambda: all(shop.counts("finished") for shop in shops))
    fault()
    for shop in shops:
        check = "from redpaxos import connect\nwith connect() as c: print(len(list(c.log(prefix='task-queue/%s'))))"
        until(lambda shop=shop: shop.run("import redpaxos\nredpaxos.connect().propose(1, timeout=100)") == "")
        assert shop.run(f"send(1)\n{check % shop.library}") == "2"
    until(lambda: all(shop.counts("finished") == {0: 1, 1: 1} for shop in shops))
    return shops[0]


def test_role_actors_and_two_servers_of_which_the_first_dies(stack, tmp_path, open_shop):
    first, second = (stack.enter_context(RedisServer()) for _ in range(2))
    urls = f"{first.url} {second.url}"
    cluster = stack.enter_context(Cluster(first, tmp_path, url=urls, layout=ACTORS))
    cluster.start()
    check_both_libraries(cluster, open_shop, first.kill, {}, REDPAXOS_REDIS=urls, BROKER=urls.replace(" ", ";"))


@pytest.mark.needs("redis-server")
def test_three_nodes_and_a_failover_of_sentinel(stack, tmp_path, open_shop):
    primary = stack.enter_context(RedisServer("--repl-diskless-sync-delay", "0"))
    replica = stack.enter_context(RedisServer("--replicaof", "127.0.0.1", str(primary.port)))
    until(lambda: replica.cli("INFO", "replication")["master_link_status"] == "up")
    sentinel = stack.enter_context(Sentinel(primary.port, down_milliseconds=2000))
    until(sentinel.knows_replica)
    address = f"sentinel://127.0.0.1:{sentinel.port}"
    cluster = stack.enter_context(Cluster(primary, tmp_path, url=f"{address}/main"))
    cluster.start()
    settings = {"broker_transport_options": {"master_name": "main"}}
    variables = {"REDPAXOS_REDIS": f"{address}/main", "BROKER": f"{address};{address}"}
    check_both_libraries(cluster, open_shop, primary.kill, settings, **variables)


@pytest.mark.needs("openssl")
def test_tls_and_the_acl_file(stack, tmp_path, open_shop):
    script = Path(__file__).parents[2] / "docs/deploy/acl.sh"
    users = subprocess.check_output(["sh", script, "test", "n1", "celery:tasks"], cwd=tmp_path)
    (tmp_path / "users.acl").touch()  # The server starts with the default user.
    server = stack.enter_context(RedisServer("--aclfile", str(tmp_path / "users.acl")))
    (tmp_path / "users.acl").write_bytes(users)
    with suppress(redis.ConnectionError):
        server.cli("ACL", "LOAD")
    write_certificate(tmp_path / "redis", x509.IPAddress(ip_address("127.0.0.1")))
    port = stack.enter_context(tls_proxy(server.port, tmp_path / "redis"))

    def url_of(user):
        login = ":".join((tmp_path / f"{user}.login").read_text().split())
        return f"rediss://{login}@127.0.0.1:{port}/0?ssl_cert_reqs=required&ssl_ca_certs={tmp_path / 'redis.pem'}"

    cluster = stack.enter_context(Cluster(server, tmp_path, ["n1"], url=url_of("n1")))
    cluster.start()
    settings = {"result_backend": url_of("tasks"), "worker_send_task_events": True}
    variables = {"REDPAXOS_REDIS": url_of("app"), "BROKER": url_of("tasks")}
    shop = check_both_libraries(cluster, open_shop, lambda: None, settings, **variables)
    assert shop.run("print(send(7).get(timeout=60))") == "7"
    stats = shop.run("print(app.control.inspect(timeout=60, limit=1).stats())")
    assert "rediss://127.0.0.1" in stats
    assert (tmp_path / "tasks.login").read_text().split()[1] not in stats + shop.log
    with redis.Redis.from_url(url_of("tasks")) as celery, pytest.raises(redis.exceptions.NoPermissionError):
        celery.publish("redpaxos:{test.0}:acceptors:from:n1", "")


def test_the_metrics_show_the_length_of_a_queue(stack, tmp_path, monkeypatch):
    monkeypatch.setenv("REDPAXOS_HTTP", "127.0.0.1:0")
    monkeypatch.setenv("REDPAXOS_LOG_FORMAT", "json")
    cluster = stack.enter_context(Cluster(stack.enter_context(RedisServer()), tmp_path, ["n1"]))
    cluster.start()
    client = stack.enter_context(cluster.client())
    client.propose("first", timeout=DEADLINE_SECONDS)
    client.consumer("other").run(print, follow=False)
    for _ in range(3):
        TaskQueue(client, "mails").send(b"tea")

    def lengths():
        lines = ask(cluster, "n1", "/metrics")[1].splitlines()
        return [each for each in lines if each.startswith("redpaxos_consumer_queue_length")]

    until(lambda: lengths() == ['redpaxos_consumer_queue_length{consumer="mails"} 3.0'])
