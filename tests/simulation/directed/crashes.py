"""Crash, freeze and deploy workers while calls hang: `python -m tests.simulation.directed.crashes 200`.

Each worker is a process of its own, which a service manager restarts. tests/consumers/progress.py judges the run before
any hanging call ends.
"""

import math
import sys
from contextlib import suppress
from functools import partial
from itertools import count

from redpaxos.client import Client
from redpaxos.consumers.failures import DEATHS
from redpaxos.consumers.job import checked_options
from redpaxos.consumers.pool import Pool
from redpaxos.consumers.threads import drive_with
from redpaxos.simulation.scenarios.plan import CLUSTER
from tests.consumers.progress import Attempt, History, Loss, problems_of
from tests.helpers.parts import Ended
from tests.simulation.directed.consumers import simulate
from tests.simulation.library import USER
from tests.simulation.seeds import try_seeds
from tests.simulation.virtual_threads import Process

_NAME = "billing"
_TTL_SECONDS = 2.0
_RESTART_SECONDS = 0.3
_RETRY_SECONDS = 1.0
_CONCURRENCY = 8
_OLD_COUNT = 240
# With these limits, reading the old entries again takes longer than an entry may wait.
_SLOW_READS = (
    ("redpaxos.rpc.selection_reader", "_PAGE_ENTRY_COUNT", 2),
    ("redpaxos.consumers.feeds", "_NEAR_COUNT", 10),
)
_LINK_SECONDS = 0.02


class _Worker:
    """A process whose handler does what each entry's value says. Like an actor's, its exit is evidence."""

    def __init__(self, service, number):
        self.number = number
        self.stopped_at = math.inf
        self.is_dead = False
        self.process = Process(service.run.threads)
        self._service = service
        self._world = service.run.world
        self._consumer = None
        self._endpoint = service.run.network.endpoint(f"{USER}{number}")
        subscribe = self._endpoint.subscribe
        self._endpoint.subscribe = lambda channel, deliver: subscribe(
            channel, lambda *frame: self.process.run(partial(deliver, *frame))
        )
        self.process.run(lambda: service.run.threads.start(self._work))

    def stop(self):
        self.stopped_at = min(self.stopped_at, self._world.now)
        if self._consumer is not None:
            self.process.run(self._consumer.stop)

    def kill(self, cause=0):
        if self.is_dead:
            return
        self._end()
        self._lose(_TTL_SECONDS, cause)
        for each in self._service.history.attempts:
            if each.worker == self.number:
                each.ended = min(each.ended, self._world.now)

    def freeze(self, seconds):
        if not self.process.is_stopped:
            self._lose(seconds)
            self.process.is_stopped = True
            self._world.after(seconds, lambda: self.is_dead or self.process.resume(self._service.run.rng))

    def start(self, calls):
        for call in calls:
            self._pool.submit(call, self._make)

    def close(self):
        self._pool.close()

    def _lose(self, seconds, cause=0, *, is_outage=False):
        now = self._world.now
        loss = Loss(self.number, now, now + seconds + 1, self.stopped_at, cause, is_outage=is_outage)
        self._service.history.losses.append(loss)

    def _end(self):
        self.is_dead = True
        self.process.is_stopped = True
        self._endpoint.close()
        self._world.after(_RESTART_SECONDS, self._service.fill)

    def _work(self):
        with Client(self._endpoint, CLUSTER) as client:
            self._pool = Pool(_CONCURRENCY)
            self._consumer = client.consumer(_NAME, ttl=_TTL_SECONDS)
            if self.stopped_at == math.inf:
                with suppress(SystemExit):
                    drive_with(self._consumer._worker(self._service.options), self)  # noqa: SLF001
        self._end()

    def _make(self, call):
        began = self._world.now
        revisions = [each.revision for each in call.entries]
        assert revisions == sorted(set(revisions))[: self._service.options.batch or 1], "violation of call"
        attempts = [Attempt(self.number, each.stream, each.revision, began) for each in call.entries]
        self._service.history.attempts += attempts
        error = None
        try:
            for entry in call.entries:
                self._handle(entry.revision, self._service.kinds[entry.revision])
        except (ConnectionError, SystemExit) as failure:
            error = failure
        for each in attempts:
            each.ended = self._world.now
            each.is_success = error is None
        call.has_ended_actor = isinstance(error, SystemExit)
        call.end(error, is_fatal=call.has_ended_actor)

    def _handle(self, revision, kind):
        service = self._service
        sleep = service.run.sleep
        sleep(7.0 if kind == "kills slowly" else 0.02)
        while kind == "hangs" and service.has_faults:
            sleep(1.0)
        if not service.has_faults:
            return
        if kind == "fails":
            raise ConnectionError
        if kind == "exits" or service.is_down:
            self._lose(0, revision, is_outage=kind != "exits")
            self.stopped_at = self._world.now
            self._world.after(1.0, self.kill)  # The command awaits its other calls only briefly.
            raise SystemExit
        if kind.startswith("kills"):
            self.kill(revision)
            sleep(math.inf)


class _Service:
    """The workers, their publisher and their operator."""

    def __init__(self, run, client):
        rng = run.rng
        self.run = run
        self.history = History()
        self.kinds = {}  # What the handler does, by revision.
        self.has_faults = True
        self.is_down = False  # Whether the handler exits for every entry.
        self.options = checked_options(
            follow=True,
            can_interrupt=False,
            concurrency=_CONCURRENCY,
            attempts=rng.choice((1, 2, 10)),
            batch=rng.choice((None, None, None, 3)),
            retry_parked=_RETRY_SECONDS,
        )
        self._client = client
        self._consumer = client.consumer(_NAME)
        self._workers = []
        self._wanted_count = rng.choice((1, 1, 2))
        self._numbers = count()

    def fill(self):
        while len(self._staying()) < self._wanted_count:
            self._workers.append(_Worker(self, len(self._workers)))

    def publish(self, kind="succeeds", stream=""):
        stream = stream or f"order/{next(self._numbers)}"
        revision = len(self.kinds) + 1
        self.kinds[revision] = kind
        self._client.stream(stream).append(0)
        self.history.streams[revision] = stream
        if kind in ("succeeds", "hangs"):
            self.history.due_at[revision] = self.run.world.now
        return revision

    def serve(self, seconds):
        """Publish good entries for this long, some of them to streams that have others."""
        end = self.run.world.now + seconds
        while self.run.world.now < end:
            self.publish(stream=self.run.rng.choice(("", "", "customer/1", "customer/2")))
            self.run.sleep(self.run.rng.uniform(0.3, 0.9))
        status = self._consumer.status()
        parked = {each.stream: each.revision for each in status.parked}
        self.history.statuses.append((self.run.world.now, parked, len(self.kinds) + 1 - status.lag))

    # ---- what can happen ---------------------------------------------------------------------------------------------

    def hang(self):
        self.publish("hangs")

    def fail(self):
        self.publish("fails")

    def crash(self):
        self._any_worker().kill()

    def freeze(self):
        self._any_worker().freeze(_TTL_SECONDS + 1)

    def deploy(self):
        for old in self._staying():
            old.stop()
            self.run.world.after(2.0, old.kill)
        self.fill()

    def poison(self):
        kind = self.run.rng.choice(("kills", "kills", "kills slowly", "exits"))
        for _ in range(self.run.rng.choice((1, 3)) if kind == "kills" else 1):
            self.publish(kind)

    def go_down(self):
        """Have the handler exit for a while, with so few entries that each is tried again."""
        self.is_down = True
        self.publish()
        self.run.sleep(6)
        self.is_down = False

    def hang_in_a_retry(self):
        """Have an outage park two streams, and end it after the retry of one has begun to hang."""
        if self.options.attempts > 2:
            return
        hung, other = self.publish("fails"), self.publish("fails")
        self.serve(2)
        self.kinds[hung] = "hangs"
        self.serve(3)
        self.kinds[other] = "succeeds"
        self.history.due_at[other] = self.run.world.now + 2 * _RETRY_SECONDS

    def skip(self):
        """Resume the oldest stream, if its entry is parked."""
        if any(each.revision == 1 for each in self._consumer.status().parked):
            self._consumer.skip(1)
            self.history.skipped_at[1] = self.run.world.now

    # ---- the run -----------------------------------------------------------------------------------------------------

    def play(self):
        rng = self.run.rng
        self.fill()
        events = [self.fail, self.crash, self.crash, self.freeze, self.deploy, self.deploy]
        events += (self.poison, self.go_down, self.hang_in_a_retry)
        chosen = rng.sample(events, 5)
        if rng.random() < 0.2:  # A long call would make the worker commit for another reason.
            chosen[:3] = self.fail, self.crash, self.hang
        else:
            chosen.insert(0, self.hang)
        if self.options.attempts <= 2 and rng.random() < 0.3:
            self._make_old_entries()
            chosen[rng.randrange(1, 4)] = self.skip
        for event in chosen:
            event()
            self.serve(rng.choice((1.5, 5, 7)))
        self.serve(20)
        self._judge()
        self._finish()

    def _make_old_entries(self):
        self.publish("fails", "old/0")
        self.publish(stream="old/0")
        self.kinds |= dict.fromkeys(range(3, 3 + _OLD_COUNT), "succeeds")
        self._client.append_to_streams({f"old/{number}": [0] for number in range(1, _OLD_COUNT + 1)})
        self.run.sleep(15)

    def _judge(self):
        killers = [each.revision for each in self._consumer.status().parked if each.error.startswith(DEATHS)]
        for revision in killers:
            self.history.due_at.pop(revision, None)
        problems = problems_of(self.history, self.run.world.now, attempts=self.options.attempts, parked_killers=killers)
        with self.run.checking("consumers"):
            assert not problems, ", ".join(f"violation of {kind}" for kind in problems) + f": {problems}"

    def _finish(self):
        """End the faults, and check that every entry is handled in order."""
        self.has_faults = False
        deadline = self.run.world.now + 35
        while ((status := self._consumer.status()).lag or status.parked) and self.run.world.now < deadline:
            self._consumer.retry()
            self.run.sleep(1.0)
        self._wanted_count = 0
        for each in self._workers:
            each.kill()
        handled = {each.revision: None for each in self.history.attempts if each.is_success}
        with self.run.checking("consumers"):
            missing = self.kinds.keys() - handled.keys() - self.history.skipped_at.keys()
            assert not missing, f"violation of loss: {missing}, {status}"
            streams = self.history.streams
            for stream in set(streams.values()):
                own = [revision for revision in handled if streams.get(revision) == stream]
                assert own == sorted(own), f"violation of order: {own}"

    def _staying(self):
        return [each for each in self._workers if not each.is_dead and each.stopped_at == math.inf]

    def _any_worker(self):
        self.fill()
        return self.run.rng.choice(self._staying())


def hanging_calls(seed):
    """Workers crash, freeze and are deployed, and entries fail or kill them, all while a call hangs."""
    return simulate(seed, lambda run, client: _Service(run, client).play(), _SLOW_READS, link_seconds=_LINK_SECONDS)


def try_some(first, end):
    """Run the seeds from `first` up to `end`."""
    found = [f"seed {seed}: {violation}" for seed in range(first, end) if (violation := hanging_calls(seed).violation)]
    return Ended("\n".join([f"{end - first} consumers, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
