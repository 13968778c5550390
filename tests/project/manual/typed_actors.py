"""What mypy must know about the actors. Each `type: ignore` marks a mistake, and is an error unless mypy finds it."""

from datetime import datetime, timedelta
from typing import Any, assert_type

import pykka

import redpaxos.asyncio
from redpaxos import Client, Decision, Delayed
from redpaxos.actors import Acceptor, Learner, Message, Proposer
from redpaxos.testing import LocalNetwork


class Counting(Proposer):
    count = 0

    def on_receive(self, message: Message) -> None:
        self.count += 1
        super().on_receive(message)

    def append_count(self) -> int:
        return self.append(self.count).revision

    def on_stop(self) -> None:
        self.count = 0


def results(network: LocalNetwork) -> None:
    proposer, learner = Proposer.start(network, 1, [1]), Learner.start(network, 1, [1])
    assert_type(proposer.propose("blue"), Decision)
    assert_type(proposer.append("tea", stream="orders"), Decision)
    assert_type(proposer.name, str)
    assert_type(learner.decision(), Decision)
    assert_type(learner.report(), dict[str, Any])
    assert_type(learner.stop(timeout=timedelta(seconds=1)), bool)
    assert_type(learner.stop(block=False), pykka.Future[bool])
    with Counting.start(network, 2, [1]) as counting:
        assert_type(counting.append_count(), int)
        assert_type(counting.propose("red"), Decision)
    for actor in [proposer, learner, counting, Acceptor.start(network, 1, [1])]:
        actor.stop()


def references(network: LocalNetwork, learner: Learner) -> pykka.ActorRef[Counting]:
    counting = Counting.start(network, 1, [1])
    counting.proxy().append_count().get()
    counting.tell(network.chosen())
    counting.actor_ref.ask("count")
    counting.actor_stopped.wait()
    assert_type(counting.is_alive(), bool)
    learner.subscribe(counting)
    return counting


def mistakes(network: LocalNetwork) -> None:
    Proposer.start(network, 1, [1]).propse("blue")  # type: ignore[attr-defined]
    Counting.start(network, 1, [1]).append_cuont()  # type: ignore[attr-defined]
    Acceptor.start(network, 1, [1]).propose("blue")  # type: ignore[attr-defined]
    Learner.start(network, 1, [1]).value(timeout="1")  # type: ignore[arg-type]
    network.chosne()  # type: ignore[attr-defined]


async def delays(proposer: Proposer, client: Client, tasks: redpaxos.asyncio.Client, at: datetime) -> None:
    assert_type(proposer.append("tea", stream="orders", delay=5), Delayed)
    assert_type(proposer.append("tea", id="7", at=at), Delayed)
    assert_type(proposer.cancel("7"), bool)
    assert_type(client.propose("tea", stream="orders", if_version=0, timeout=5), Decision)
    assert_type(client.propose("tea", delay=None), Decision)
    assert_type(client.propose("tea", delay=timedelta(days=1), headers={"a": "b"}), Delayed)
    assert_type(client.propose("tea", at=at).due, datetime | None)
    assert_type(await tasks.propose("tea", if_last_revision=0), Decision)
    assert_type(await tasks.propose("tea", delay=0.5), Delayed)
    assert_type(await tasks.propose("tea", at=at), Delayed)
    assert_type(await tasks.cancel("7"), bool)
    client.propose("tea", delay=5, at=at)  # type: ignore[call-overload]
    client.propose("tea", delay=5, if_last_revision=0)  # type: ignore[call-overload]
    await tasks.propose("tea", at=1_800_000_000)  # type: ignore[call-overload]


async def each(client: Client, tasks: redpaxos.asyncio.Client) -> None:
    entries: list[Decision] = client.propose_each([{"value": 1, "id": "7", "stream": None, "headers": {"a": "b"}}])
    assert_type(await tasks.propose_each({"value": each.value, "delay": 5} for each in entries), list[Decision | Any])
    assert_type(redpaxos.NotDoneError().index, int)
    client.propose_each([{"id": "7"}])  # type: ignore[typeddict-item]
    await tasks.propose_each([{"value": 1, "countdown": 5}])  # type: ignore[typeddict-unknown-key]
