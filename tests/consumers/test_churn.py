"""Workers with random options come and go, while calls fail, an operator retries, and writes have unknown outcomes."""

import time
from random import Random

import pytest

from redpaxos import OutcomeUnknownError
from redpaxos.consumers.keys import ConsumerKeys

pytestmark = pytest.mark.slow

SMALL_LIMITS = {
    "consumers.schedule.COMMIT_COUNT": 20,
    "consumers.schedule.WAITING_BYTES": 20_000,
    "consumers.schedule._READY_COUNT": 5,
    "consumers.gaps._NEAR_COUNT": 3,
    "consumers.worker._RETRY_SECONDS": 0.005,
    "rpc.selection_reader._PAGE_ENTRY_COUNT": 30,
}
CHOICES = {
    "concurrency": [None, 1, 3, 20],
    "batch": [None, 2, 10],
    "retry_parked": [None, 0.02],
    "attempts": [1, 3],
    "is_async": [False, True],
}


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.prove) for seed in range(1, 20))])
def test_nothing_is_lost_or_repeated(workers, monkeypatch, seed):
    chance, execute, lost = Random(seed), ConsumerKeys._execute, []  # noqa: SLF001

    def unreliable(keys, conditions, operations, claim, timeout):
        if claim is None or chance.random() > 0.15:
            return execute(keys, conditions, operations, claim, timeout)
        lost.append(chance.random() < 0.5 and execute(keys, conditions, operations, claim, timeout))
        raise OutcomeUnknownError("lost", "")

    def handle(work):
        time.sleep(chance.choice([0] * 8 + [0.002, 0.03]))
        if chance.random() < 0.1:
            raise ConnectionError

    for name, value in SMALL_LIMITS.items():
        monkeypatch.setattr(f"redpaxos.{name}", value)
    workers.drain()
    monkeypatch.setattr(ConsumerKeys, "_execute", unreliable)
    running = []
    for _ in range(12):
        workers.append(chance.randint(3, 40), chance.randint(1, 5))
        running.append(workers.start(handle, **{name: chance.choice(values) for name, values in CHOICES.items()}))
        time.sleep(chance.random() / 4)
        workers.billing.retry()
        workers.status()
        while len(running) > chance.randint(1, 3):
            workers.stop(running.pop(chance.randrange(len(running))))
    workers.until(lambda status: not (workers.billing.retry() or status.lag or status.parked))
    workers.check()
    assert lost
    assert not any(workers.runs[each].done() for each in running)
