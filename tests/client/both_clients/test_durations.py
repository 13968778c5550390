"""Every duration in the API reference takes a timedelta. The tests find the durations themselves."""

import asyncio
import inspect
import re
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import timedelta
from typing import is_typeddict

import fakeredis
import pykka
import pytest

import redpaxos
import redpaxos.asyncio
from docs.conf import INTERNAL_MEMBERS
from redpaxos import textbook
from redpaxos.celery import OnceTask
from redpaxos.dramatiq import Broker
from redpaxos.kv import Expiring, Put
from redpaxos.once import once
from redpaxos.protocol.settings import Settings
from redpaxos.redis.asyncio.lock import Lock as AsyncDropIn
from redpaxos.redis.client import Redis
from redpaxos.redis.lock import Lock as DropIn
from redpaxos.testing import LocalCluster
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from redpaxos.transport.open import open_transport
from tests.project.manual.api import REFERENCE

MINUTE = timedelta(minutes=1)
MOMENT = timedelta(milliseconds=20)
PUBLIC = [member for members in REFERENCE.values() for member in members.values()]


def durations_in(annotations):
    """Return the annotations that allow a float, or whose name is that of a duration."""
    return {
        name: str(kind)
        for name, kind in annotations.items()
        if name != "return" and ("float" in str(kind) or re.search(r"(timeout|seconds|^ttl|^delay)$", name))
    }


def methods_of(kind):
    for name, method in inspect.getmembers(kind, callable):
        is_public = name == "__init__" or not (name.startswith("_") or name in INTERNAL_MEMBERS)
        method = inspect.unwrap(method)  # noqa: PLW2901
        if is_public and inspect.isfunction(method) and method.__module__.startswith("redpaxos"):
            yield name, method


def test_every_duration_is_annotated_with_timedelta():
    annotated = [member for member in PUBLIC if not inspect.isclass(member) or is_typeddict(member)]
    annotated += [method for kind in PUBLIC if inspect.isclass(kind) for _, method in methods_of(kind)]
    found = {
        f"{each.__module__}.{each.__qualname__}({name})": kind
        for each in (*annotated, OnceTask)
        for name, kind in durations_in(inspect.unwrap(each).__annotations__).items()
    }
    assert len(found) > 100
    # Dramatiq's interface defines these, in milliseconds.
    inherited = [f"redpaxos.dramatiq.Broker.{each}" for each in ("consume(timeout)", "enqueue(delay)", "join(timeout)")]
    assert [where for where, kind in found.items() if "timedelta" not in kind] == inherited


async def result_of(found):
    """Await a result, or take the first step of an iteration."""
    if inspect.isawaitable(found):
        return await found
    if hasattr(found, "__anext__"):
        return await anext(found, None)
    return next(found, None) if isinstance(found, Iterator) else found


async def parts_of(client, name, work):
    """Return the client, and an object of each class that it makes."""
    lock, queue, sides = client.lock(name), client.queue(name), client.read_write_lock(name)
    await result_of(queue.put("a"))
    item = await result_of(queue.get())
    locks = [lock, lock.lost, sides, sides.read, sides.write, client.semaphore(name, 2), client.lead(name + "s", work)]
    recipes = [queue, item, client.counter(name), client.ids(name), client.barrier(name, 2), client.party(name)]
    of_log = [client.producer(), client.stream(name), client.consumer(name)]
    return [client, client.kv, client.machine("none"), *of_log, *locks, *recipes]


def class_of(subject):
    """Return the class whose methods the subject has. An actor's reference has those of the actor."""
    return subject.actor_class if isinstance(subject, pykka.ActorRef) else subject.__class__


async def call_all_methods(subject, values):
    """Call each method that has durations with timedeltas. Only the cluster's state may make a call fail."""
    for name, method in methods_of(class_of(subject)):
        durations = durations_in(method.__annotations__)
        durations.pop("settings", None)  # It is a dictionary that may hold durations.
        if name == "__init__" or not durations:
            continue
        if "wait" in durations:
            durations.pop("blocking_timeout", None)  # The two exclude each other.
        arguments = dict.fromkeys(durations, MOMENT)
        if "handler" in method.__annotations__:
            arguments["follow"] = False  # A following worker would never return.
        for each in list(inspect.signature(method).parameters.values())[1:]:
            if each.default is each.empty and each.name not in durations and each.kind.name[:3] != "VAR":
                arguments[each.name] = values[each.name]
        problem = ""
        try:
            result = await result_of(getattr(subject, name)(**arguments))
            if name == "connect":
                await result_of(result.close())
        except (redpaxos.RedpaxosError, TimeoutError) as error:
            problem = str(error)
        assert not re.search(r"timedelta|0:00:00|number of seconds", problem), method


class Empty:
    def read(self) -> int:
        return 0


@pytest.mark.slow
def test_every_method_with_a_duration_runs_with_a_timedelta(tmp_path, redpaxos_network):
    values = {"name": "n", "key": "k", "value": "v", "prefix": "p", "node": "n1", "conditions": [], "then": []}
    values |= dict.fromkeys(("token", "revision", "before", "permits", "parties"), 1) | {"revisions": [1]}
    values |= {"command": b"c", "question": b"q", "kind": Empty, "values": ["v"], "id": "i", "handler": repr}
    values |= {"proposals": [{"value": "v"}]}
    called = {DropIn, AsyncDropIn, Redis, Broker}  # They have a test of their own.

    async def call(subjects, **more):
        for subject in subjects:
            called.update(class_of(subject).__mro__)
            is_store = type(subject).__name__ == "KeyValueStore"
            await call_all_methods(subject, values | more | ({"command": Put("k", b"v")} if is_store else {}))

    async def idle(term):
        pass

    async def main(stack):
        nodes = stack.enter_context(LocalCluster("memory"))
        await call([nodes, *await parts_of(nodes.connect(), "a", repr)], work=repr)
        async with redpaxos.asyncio.Client(nodes.connect()) as client:
            await call(await parts_of(client, "b", idle), work=idle)
        hub = MemoryHub()
        options = {"cluster": "one", "members": ["n1"], "transport": lambda: MemoryTransport(hub), "timeout": MINUTE}
        with redpaxos.serve("n1", data_dir=tmp_path, **options) as node:
            await call([node])
        async with redpaxos.asyncio.serve("n1", data_dir=tmp_path, **options) as node:
            await call([node])
        network = redpaxos_network
        roles = (textbook.Acceptor, textbook.Proposer, textbook.Learner)
        members = [stack.enter_context(role.start(network, 1, [1])) for role in roles]
        receiver = pykka.ThreadingActor.start()
        await call([stack.enter_context(network.record()), network, *members], kind="chosen", receiver=receiver)

    with ExitStack() as stack:
        asyncio.run(main(stack))
    assert redpaxos.Retry(after=MINUTE).after == 60
    for kind in set(filter(inspect.isclass, PUBLIC)) - called - {redpaxos.Retry}:
        assert not [name for name, method in methods_of(kind) if durations_in(method.__annotations__)], kind


def test_a_timedelta_counts_in_seconds(cluster):
    cluster.kv.put("a", "1", ttl=timedelta(days=2), timeout=MINUTE)
    cluster.kv.txn([], [Expiring(Put("b", "1"), timedelta(days=2))])
    assert [cluster.kv.ttl(key) for key in "ab"] == pytest.approx([172_800] * 2, abs=600)
    with cluster.lock("job", ttl=MINUTE):
        for option in ("wait", "blocking_timeout"):
            with (
                pytest.raises(redpaxos.LockTimeoutError, match=r"within 0\.02 s"),
                cluster.lock("job", **{option: MOMENT}),
            ):
                pass


def test_a_negative_timedelta_is_rejected_by_name(cluster):
    with pytest.raises(redpaxos.RejectedError, match=r"ttl must be .* found -60"):
        cluster.lock("job", ttl=-MINUTE)


def test_functions_and_drop_in_locks_take_timedeltas(hub):
    async def use(lock):
        assert lock.timeout == 60
        assert await result_of(lock.acquire(blocking_timeout=MINUTE, sleep=MOMENT))
        assert await result_of(lock.extend(MINUTE))
        await result_of(lock.release())

    with redpaxos.connect(cluster="test", transport=MemoryTransport(hub), timeout=MINUTE) as client:
        for kind in (DropIn, AsyncDropIn):
            asyncio.run(use(kind(None, "drop-in", MINUTE, MOMENT, blocking_timeout=MINUTE, cluster=client)))
        runs = []
        job = once(client, key="job", keep=timedelta(0), wait=MINUTE, ttl=MINUTE)(lambda: runs.append(1))
        job(), job()
        assert len(runs) == 2
        assert client.kv.submit(Put("a", b"1")).result(MINUTE).revision
    assert Redis(connection_pool=fakeredis.FakeRedis().connection_pool).lock("job", MINUTE).timeout == 60
    open_transport(fakeredis.FakeRedis(), wait_seconds=MOMENT).close()


@pytest.mark.parametrize("kind", [dict, Settings])
def test_settings_take_timedeltas_in_their_own_units(kind, tmp_path):
    settings = kind(heartbeat_seconds=MOMENT, duplicate_window_days=timedelta(weeks=1))
    transport = MemoryTransport(MemoryHub())
    with redpaxos.serve(
        "n1", cluster="one", members=["n1"], transport=transport, data_dir=tmp_path, settings=settings
    ) as node:
        assert node.config.settings == Settings(heartbeat_seconds=0.02, duplicate_window_days=7)
