"""The workers, the workload and the faults of a seed.

A run has three phases. In the first, entries arrive while workers and an operator come and go. In the second, only the
bad entries remain, and these rules must come to hold. In the third, everything is fixed, and must get handled.

progress   Each lane is finished, in a call, or parked for a reason that lasts, unless the consumer says it is blocked.
counts     The status has the right number of entries behind each parked one.

Throughout the run, this one holds:

sharing    No entry waits for two seconds while a worker has a free call, unless its lane is running or has failed, an
           outage limits the calls, a worker is blocked, or a fault or a lost worker's ttl is not over.
"""

from contextlib import suppress
from functools import partial
from math import inf
from operator import attrgetter
from random import Random
from unittest.mock import patch

from redpaxos import GiveUp, Retry
from redpaxos.consumers import Consumer, pace
from redpaxos.consumers.calling import Handler
from redpaxos.consumers.failures import DEATHS, log
from redpaxos.consumers.job import Job, checked_options
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.redaction import Gone, redact_consumers
from redpaxos.consumers.schedule import Schedule
from redpaxos.consumers.worker import Worker
from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.machines.kv.consumers import SHARD_COUNT, STREAM_KEYS, Kind, Record, Shard
from redpaxos.rpc.futures import Reply
from redpaxos.simulation.scenarios.limits import overridden
from tests.simulation.models.verdict import Verdict
from tests.verification.workers.cluster import NAME, TTL_SECONDS, Claim, Log, Store
from tests.verification.workers.history import ALONE_SECONDS, LONG_SECONDS, RECENT_SECONDS, History
from tests.verification.workers.loop import Bell, Lock, Loop, Process

_LIMIT_SECONDS = 0.5
_PHASE_SECONDS = 120.0
_WAIT_SECONDS = 2.0
_PAGE_SECONDS = 0.006  # About the mean time for a request and its response.
# What a call for a bad entry can do: how long it takes, and what it raises.
_OUTCOMES = {
    "succeeds": (0.01, None),
    "is slow": (0.3, None),
    "fails": (0.01, ConnectionError),
    "pauses": (0.01, partial(Retry, after=0.7)),
    "pauses long": (0.01, partial(Retry, after=LONG_SECONDS + 1)),
    "pauses freely": (0.01, partial(Retry, after=0.6, counts=False)),
    "gives up": (0.01, GiveUp),
    "succeeds late": (3.0, None),
    "fails late": (1.5, ConnectionError),
    "takes long": (8.0, None),
    "gives up late": (5.0, GiveUp),
    "kills": (0.01, None),
    "kills late": (1.5, None),
}


class _Job(Job):
    def new_reader(self):
        return self.log_reader


# The order of a set differs between processes, and would change the timing of a run.
class _Backlogs(set):
    def copy(self):
        return sorted(self, key=attrgetter("name"))


class _Schedule(Schedule):
    def take_changes(self):
        return dict(sorted(super().take_changes().items()))


class _Worker:
    """A process with one worker. It exits once that has left."""

    def __init__(self, run, number):
        self.process = Process(number)
        self.claim = None
        self.stopped_at = inf
        self._run = run
        self._loop = run.loop
        options = run.options
        if options.dead_letter is not None:
            options = options._replace(dead_letter=partial(run.take_letter, self))
        keys = ConsumerKeys(run.store.client(self.process), NAME)
        self._worker = Worker(_Job(keys, run.log, options, 5.0), Reply(), 5.0)
        self.dispatcher = dispatcher = self._worker.dispatcher
        dispatcher.lock = Lock(run.loop)
        dispatcher.schedule.keyless = _Backlogs()
        dispatcher.on_abandoned = partial(run.loop.spawn, self._make_calls)
        self._handler = Handler(dispatcher, partial(run.handle, self))
        keep_time = partial(self._worker.clock.run, self._worker.ended)
        for act in (self._serve, keep_time, *[self._make_calls] * options.concurrency):
            run.loop.spawn(act, self.process)

    def stop(self):
        """Stop as in a deploy, which kills a worker that takes too long."""
        self.stopped_at = self._loop.now
        self.dispatcher.stopped.finish()
        self.dispatcher.halted.finish()
        self._worker._bell.ring()  # noqa: SLF001
        self._loop.spawn(self.kill, Process(-1), after=self._run.rng.choice((2.0, 10.0)))

    def kill(self, *, is_accident=True):
        if not self.process.is_dead:
            self.cut_off(inf, is_accident=is_accident)
            self._exit()

    def cut_off(self, seconds, *, is_accident=True):
        """Fail all requests for longer than the ttl."""
        history, claim, now = self._run.history, self.claim, self._loop.now
        if self.process.silent_since < inf:
            return
        self.process.silent_since = now
        self._loop.spawn(partial(setattr, self.process, "silent_since", inf), self.process, after=seconds)
        if claim is not None and claim.exists:
            history.lost_at[claim] = now
            is_death = now < self.stopped_at + 1.5
            history.death_count += is_death
            history.accident_count += is_death and is_accident
            self._loop.spawn(claim.give_up, Process(-1), after=TTL_SECONDS)

    def die_after(self, transaction):
        self._run.store.execute(transaction)
        self.kill()
        self._loop.sleep(inf)

    def _exit(self):
        self._loop.require(not self.dispatcher.failures, "progress", f"a worker raises {self.dispatcher.failures}")
        self.process.is_dead = True
        self._run.history.note_exit(self)
        self._loop.spawn(self._run.fill, Process(-1), after=0.2)

    def _serve(self):
        while not self.dispatcher.halted.done():
            with suppress(NotDoneError):
                self.claim = Claim(self._run.store)
                self._worker._serve(self.claim)  # noqa: SLF001
        self._worker._await_calls(0)  # noqa: SLF001
        self._exit()

    def _make_calls(self):
        bell = Bell(self._loop)
        while self._handler.serve(bell, lambda: None) is not None:
            pass


class _Run:
    def __init__(self, seed):
        self.rng = rng = Random(seed)
        self.loop = Loop(rng)
        self.log = Log(self.loop)
        self.store = Store(self.loop, lambda: self.history.check_stored(self.store.items))
        kind = rng.choice([Kind.ORDERED] * 5 + [Kind.UNORDERED] * 2 + [Kind.SERIAL])
        concurrency = None if kind is Kind.SERIAL else rng.choice((None, None, 3, 8))
        has_limit = rng.random() < 0.4
        self.options = checked_options(
            follow=True,
            attempts=rng.choice((1, 2, 3, 5)),
            concurrency=concurrency,
            batch=rng.choice((None, None, 4)),
            time_limit=_LIMIT_SECONDS if has_limit else None,
            max_calls=rng.choice((None, (concurrency or 1) + 2)),
            retry_parked=rng.choice((None, 0.3, 2)),
            unordered=kind is Kind.UNORDERED,
            serial=kind is Kind.SERIAL,
            dead_letter=rng.choice((None, None, print)),
            can_interrupt=True,
        )._replace(abandons=has_limit)
        self._commit_count = rng.choice((6, 1000))
        self._wanted_count = rng.choice((1, 2, 2, 3, 5))
        self.history = History(self.loop, self.options, self._commit_count)
        self._operator = Consumer(self.store.client(Process(-1)), self.log, NAME)
        self._streams = [f"order/{number}" for number in range(rng.choice((1, 3, 12)))]
        self._outcomes = rng.sample(sorted(_OUTCOMES), rng.randint(1, 5))
        self._bad_share = rng.choice((0.05, 0.2))
        self._plans = {}  # By revision: the outcomes of a bad entry's next calls. The last one repeats.
        self._workers = []
        self._is_fixed = False
        self._disturbed_until = 0.0  # The end of the last fault that delays a worker's commits.

    def stand_ins(self):
        """Return the clocks, threads and limits of this run. Small limits are reached by a few entries."""
        loop, choice = self.loop, self.rng.choice
        timed = ("clock", "dispatcher", "edits", "failures", "feed", "tenure", "worker")
        stand_ins = [
            *((module, "monotonic", lambda: loop.now) for module in timed),
            *((module, "Bell", partial(Bell, loop)) for module in ("clock", "feed", "worker")),
            ("dispatcher", "time", lambda: 1024 + loop.now),
            ("dispatcher", "_HUNG", {}),
            ("tenure", "_random", self.rng.random),
            ("feed", "start_thread", lambda _, act: loop.spawn(act)),
            ("feed", "never_ends_silently", lambda function: function),
            ("dispatcher", "Schedule", _Schedule),
            ("retries", "FIRST_PAUSE_SECONDS", 0.05),
            ("retries", "_LONG_SECONDS", LONG_SECONDS),
            ("retries", "_DAY_SECONDS", 8),
            ("search", "ALONE_SECONDS", ALONE_SECONDS),
            ("search", "_UNGROUPED_COUNT", choice((2, 8))),
            ("pace", "_OUTAGE_COUNT", choice((3, 100))),
            ("schedule", "COMMIT_COUNT", self._commit_count),
            ("schedule", "WAITING_BYTES", choice((2000, 8000, 10**7))),
            ("gaps", "_NEAR_COUNT", choice((2, 500))),
            ("schedule", "_READY_COUNT", choice((2, 100))),
            ("mirror", "BATCH_COUNT", choice((1, 120))),
            ("edits", "BATCH_COUNT", choice((2, 120))),
            ("edits", "_TURN_COUNT", choice((2, 1000))),
            ("keys", "_SPARE_COUNT", choice((1, 8))),
            ("tenure", "_STRAGGLER_BYTES", choice((100, 10**5))),
        ]
        return [(f"redpaxos.consumers.{module}", name, value) for module, name, value in stand_ins]

    # ---- the application ---------------------------------------------------------------------------------------------

    def handle(self, worker, work):
        entries = work if self.options.batch else [work]
        call = self.history.begin(worker, [each.revision for each in entries], entries[0].attempt)
        bad = [each for each in call.revisions if self._plans.get(each, ["succeeds"]) != ["succeeds"]]
        plan = self._plans[bad[0]] if bad and not self._is_fixed else ["succeeds"]
        outcome = plan.pop(0) if len(plan) > 1 else plan[0]
        while outcome == "hangs" and not self._is_fixed:
            self.loop.sleep(1.0)
        seconds, error_type = _OUTCOMES.get(outcome, _OUTCOMES["fails"])
        self.loop.sleep(seconds * self.rng.uniform(0.5, 1))
        if outcome.startswith("kills"):
            if worker.stopped_at == inf and call.claim not in self.history.lost_at:
                self.history.note_kill(bad[0], call)
            worker.kill(is_accident=False)
            self.loop.sleep(inf)
        self._end(call, error_type and error_type())

    def take_letter(self, worker, entry, error):
        call = self.history.begin(worker, [entry.revision], 0)
        self.loop.sleep(self.rng.choice((0.01, 0.01, 0.01, 0.7)))
        self._end(call, OSError() if self.rng.random() < 0.5 and not self._is_fixed else None)

    def _end(self, call, error):
        self.history.end(call, error)
        if error is not None:
            raise error

    def _append(self, stream, plan=()):
        entry = self.log.append(stream)
        self.history.add(entry)
        self._plans[entry.revision] = list(plan) or ["succeeds"]
        if any(each.startswith("kills") for each in plan):
            self.history.killers.add(entry.revision)
        return entry.revision

    def _publish(self):
        rng = self.rng
        for stream in rng.choices(self._streams, k=rng.choice((1, 4, 20))):
            plan = []
            if rng.random() < self._bad_share:
                last = rng.choice([each for each in self._outcomes if each in ("fails", "gives up", "kills")] or [""])
                plan = [*rng.choices(self._outcomes, k=rng.randint(1, 3)), rng.choice((last, "")) or "succeeds"]
            self._append(stream, plan)

    def _hang(self):
        """Publish one entry whose calls do not end, if the worker has a way around it."""
        if (self.options.abandons or self.options.concurrency > 1) and ["hangs"] not in self._plans.values():
            self._append(self.rng.choice(self._streams), ["hangs"])

    # ---- the operator, and the faults --------------------------------------------------------------------------------

    def fill(self):
        while len(self._staying()) < self._wanted_count:
            self._workers.append(_Worker(self, len(self._workers)))
        present = [each for each in self._workers if not each.process.is_dead or (each.claim and each.claim.exists)]
        self.history.is_shared |= len(present) > 1

    def _staying(self):
        return [each for each in self._workers if not each.process.is_dead and each.stopped_at == inf]

    def _any_worker(self):
        self.fill()
        return self.rng.choice(self._staying())

    def _deploy(self):
        self._any_worker().stop()
        if self._wanted_count > 1:
            self.fill()

    def _crash(self):
        self._any_worker().kill()

    def _crash_in_a_commit(self):
        worker = self._any_worker()
        worker.process.faults = [worker.die_after, *[self.store.execute] * self.rng.randrange(3)]

    def _cut_off(self):
        self._any_worker().cut_off(TTL_SECONDS + self.rng.uniform(0.1, 1))

    def _delay_a_write(self):
        self._any_worker().process.faults = [self._delay, *[self.store.execute] * self.rng.randrange(3)]

    def _delay(self, transaction):
        self._disturbed_until = self.loop.now + 1.5
        self.store.delay(transaction)

    def _retry(self, stream=None):
        if self.options.kind is Kind.SERIAL:
            stream = "*"
        streams = [stream] if stream else [each.stream for each in self.log.entries]
        self.history.retried_at |= dict.fromkeys(streams, inf)
        self._operator.retry(stream)
        self.history.retried_at |= dict.fromkeys(streams, self.loop.now)

    def _retry_one(self):
        self._retry(self.rng.choice(self._streams))

    def _skip(self):
        skipped_at = self.history.skipped_at
        if parked := [each.revision for each in self._operator.status().parked if each.revision not in skipped_at]:
            revision = self.rng.choice(parked)
            skipped_at[revision] = inf
            try:
                self._operator.skip(revision)
            except RejectedError:
                del skipped_at[revision]
            else:
                skipped_at[revision] = self.loop.now

    def _erase(self):
        if left := [each for lane in self.history.lanes for each in self.history.unfinished(lane)[:2]]:
            revision = self.rng.choice(left)
            self.log.erase(revision)
            self.history.erased_at[revision] = self.loop.now
            self.history.finished.add(revision)
            redact_consumers(self._operator._keys.store, lambda _: Gone({revision}), 1e6, rewrites_all=False)  # noqa: SLF001

    def _fill_the_store(self):
        self.store.room_count = self.rng.choice((0, 2, inf))

    # ---- the phases --------------------------------------------------------------------------------------------------

    def play(self):
        record = Record("", [Shard(1)] * SHARD_COUNT).with_kind(self.options.kind)
        self._operator._keys.create(record, 5.0)  # noqa: SLF001
        self.loop.spawn(self._watch_sharing)
        self._disturb()
        self._await(self._why_unsettled)
        self._probe()
        self._await(self._why_unsettled)
        self._is_fixed = True
        self.store.room_count = inf
        self._await(self._why_unsettled)
        self._await(self._why_unfinished)

    def _disturb(self):
        rng = self.rng
        faults = [self._deploy, self._crash, self._crash_in_a_commit, self._cut_off, self._delay_a_write, self._hang]
        faults += (self._retry, self._retry_one, self._skip, self._skip, self._erase, self._fill_the_store)
        self._publish()
        self.fill()
        for event in rng.choices([self._publish] * 3 + rng.sample(faults, rng.randint(1, 6)), k=20):
            self.loop.sleep(rng.choice((0.02, 0.3, 1.5)) * rng.random())
            event()
        for worker in self._workers:
            worker.process.faults.clear()

    def _watch_sharing(self):
        since = {}  # By revision: from when it has waited without a break.
        while True:
            self.loop.sleep(0.1)
            since = {each: since.get(each, self.loop.now) for each in self._needlessly_waiting()}
            # The model's pages may be tiny, so that a new owner needs many more of them than in a real log.
            seconds = _WAIT_SECONDS + _PAGE_SECONDS * (len(self.log.entries) // self.log.page_count)
            for revision, began in since.items():
                self.loop.require(self.loop.now < began + seconds, "sharing", f"{revision} waits needlessly")

    def _needlessly_waiting(self):
        """Return the entries that a worker with a free call could start."""
        history = self.history
        is_lost = any(claim.exists for claim in history.lost_at)
        if is_lost or history.is_blocked or self.loop.now < self._disturbed_until:
            return []
        workers = self._staying()
        counts = [each.dispatcher.schedule._pace.failure_count for each in workers]  # noqa: SLF001
        if max(counts, default=0) >= pace._OUTAGE_COUNT or not any(map(self._has_free_call, workers)):  # noqa: SLF001
            return []
        busy = {history.lane_of[each] for call in history.running for each in call.revisions}
        busy |= history.failing | {history.lane_of[each] for each in history.suspects}
        return [left[0] for lane in history.lanes if lane not in busy and (left := history.unfinished(lane))]

    def _has_free_call(self, worker):
        """Return whether a worker could start a call. One that calls a suspect starts no other."""
        history, options = self.history, self.options
        calls = [each for each in history.running if each.worker is worker]
        count = sum(not history.is_overdue(each) for each in calls)
        is_searching = bool(calls and worker.dispatcher.schedule.search.suspects)
        is_limited = count >= options.concurrency or 0 < options.max_calls <= len(calls)
        return worker.process.silent_since == inf and not (is_limited or is_searching)

    def _await(self, find_problem):
        """Wait while entries get finished, because the pauses of a long stream can add up to any time."""
        deadlines = {}  # By the number of finished entries.
        while problem := find_problem():
            deadline = deadlines.setdefault(len(self.history.finished), self.loop.now + _PHASE_SECONDS)
            self.loop.require(self.loop.now < deadline, *problem)
            self.loop.sleep(1.0)

    def _why_unsettled(self):
        history, status = self.history, self._operator.status()
        parked = {each.revision: each for each in status.parked}
        busy = {history.lane_of[each] for call in history.running for each in call.revisions}
        for lane in history.lanes:
            if not (left := history.unfinished(lane)) or lane in busy or status.blocked:
                continue
            # A lane may also be parked at an entry that is erased, or whose success was lost.
            own = [parked[each] for each in history.lanes[lane] if each in parked and each <= left[0]]
            if not own or not self._stays_parked(own[0]):
                return "progress", f"{left[0]} is unfinished in {status}"
            behind = [each for each in history.lanes[lane] if each > own[0].revision]
            if not status.lag and history.is_counted(lane) and own[0].backlog != len(behind):
                return "counts", f"{behind} are behind {own[0]}"
        if self._is_fixed and status.blocked:
            return "progress", f"there is room for {status}"
        return None

    def _stays_parked(self, parked):
        is_bad = self._plans[parked.revision] != ["succeeds"] and not self._is_fixed
        has_given_up = self.history.is_final(parked.revision) and self.options.dead_letter is None
        is_final = parked.error.startswith(DEATHS) or has_given_up
        return is_bad or is_final or not self.options.retry_seconds

    def _probe(self):
        """Publish to a new stream, beside the bad entries."""
        self.loop.sleep(RECENT_SECONDS)
        self._append("probe")
        self.loop.sleep(2.0)

    def _why_unfinished(self):
        status = self._operator.status()
        if status.parked:
            self._retry()
        left = [each for lane in self.history.lanes for each in self.history.unfinished(lane)]
        keys = [key for key in self.store.items if key > STREAM_KEYS]
        if left or keys or status.next_revision != self.log.end_revision():
            return "progress", f"{left} and {keys} are left in {status}"
        return None


def simulate(seed):
    """Run one seed, and return its history and its first violation."""
    run = _Run(seed)
    # Each failure of the handler would log a traceback.
    with overridden(run.stand_ins()), patch.object(log.logger, "disabled", True):
        return run.history, run.loop.run(run.play)


def run_workers(seed):
    """Return the verdict on one seed."""
    return Verdict(simulate(seed)[1])
