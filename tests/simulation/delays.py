"""Run clusters with delayed proposals: `python -m tests.simulation.delays 1000 [FILE [SEED]]`.

Clients and publishers propose values for later, retry them, look them up and cancel them, while leaders fail, clocks
are set and the log is trimmed. These rules come on top of the invariants of every simulation:

- not lost: A value that was acknowledged and not cancelled is in the final log, and no lookup calls it absent.
- not early: Neither an entry's time nor the true time is before the due time, which is as requested and never changes.
- not doubled: A value has at most one entry.
- cancellation certain: A cancelled value never gets an entry, and a cancellation that is too late finds one.
- in order: Values that wait together get their entries in the order of their due times.
- one key: A value's entry has the key that follows from its id and the time that it asked for, in every answer too.
- id in use: Once a value is acknowledged, a *rival* proposal with its id is refused, and never gets an entry.
"""

import json
import sys
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from itertools import permutations
from random import Random

from redpaxos.errors import IdCancelledError, IdWaitingError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.log import Delay
from redpaxos.protocol.published.channels import PROPOSE, reply_channel
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Command
from redpaxos.rpc.commands import to_decision
from redpaxos.rpc.delays import ask
from redpaxos.rpc.refusals import public_type
from redpaxos.simulation.clients.client import SimulatedClient
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.fault_kinds import WALL_CLOCK_SET
from redpaxos.simulation.scenarios.plan import CHANNELS, LEADER, ClientPlan, Fault, LinkPlan, NodePlan, Plan, Request
from redpaxos.simulation.world.clocks import START_UNIX_MILLISECONDS
from redpaxos.transport.base import TransportError
from tests.helpers.parts import Ended
from tests.simulation.directed.running import FULL_NODES, SEPARATE_ROLES
from tests.simulation.seeds import try_seeds

NOT_LOST = "not lost"
NOT_EARLY = "not early"
NOT_DOUBLED = "not doubled"
CERTAIN = "cancellation certain"
IN_ORDER = "in order"
ONE_KEY = "one key"
ID_IN_USE = "id in use"

_CHAOS_SECONDS = 6.0
_END_SECONDS = 40.0
_JUMP_SECONDS = 4.0
# A leader's clock may be wrong by a second.
_SKEW_MILLISECONDS = 1100
_PREFIX = "delayed/"
_REPLY = "delays"
_RIVAL = "rivals"


@dataclass
class Value:
    """A delayed value, what its owner does with it, and what the owner has been told."""

    id: str
    stream: str
    sent_at: float
    due_at: float
    is_relative: bool
    is_published: bool
    retry_at: float
    cancel_at: float | None
    due: int = 0
    acknowledged_at: float | None = None
    may_be_cancelled: bool = False
    is_cancelled: bool = False

    @property
    def text(self):
        return json.dumps(self.id).encode()

    def request(self):
        if self.is_relative:
            return Delay(0, self.id, self.text, self.stream, milliseconds=round(1000 * (self.due_at - self.sent_at)))
        return Delay(0, self.id, self.text, self.stream, at=_unix(self.due_at))


def _unix(seconds):
    return START_UNIX_MILLISECONDS + round(1000 * seconds)


def draw_plan(seed):
    """Draw a cluster whose leaders fail, and whose batches are so small that one round may span slots."""
    rng = Random(f"delays {seed}")
    nodes = rng.choice((FULL_NODES, SEPARATE_ROLES, tuple(NodePlan(f"n{number}") for number in range(1, 6))))
    names = tuple(node.name for node in nodes)
    members = tuple(node.name for node in nodes if "acceptor" in node.roles)
    kinds = ("crash", "crash", "pause", "isolated", "one way", "stop")
    faults = [
        Fault(at + rng.uniform(0.0, 0.12), rng.choice(kinds), (LEADER,), seconds=rng.uniform(0.2, 1.2))
        for at in rng.sample(range(1, 6), 3)
    ]
    jumps = (((), 0), ((rng.choice(names),), 3600), ((rng.choice(names),), -3600))
    targets, amount = rng.choice((*jumps, (names, _JUMP_SECONDS), (names, -_JUMP_SECONDS)))
    faults += [Fault(rng.uniform(1.0, 5.0), WALL_CLOCK_SET, targets, amount=amount)] * bool(targets)
    settings = Settings(
        heartbeat_seconds=0.1,
        election_timeout_seconds=0.4,
        election_jitter_seconds=0.2,
        request_timeout_seconds=1.0,
        batch_bytes=rng.choice((100, 100_000)),
        snapshot_bytes=rng.choice((1000, 1_000_000)),
    )
    writes = [Request(number / 2, "propose", id=f"c{number}", value=b"%d" % number) for number in range(10)]
    trims = [Request(rng.uniform(1.0, 6.0), "trim", id=f"t{number}", revision_offset=-1) for number in range(2)]
    return Plan(
        seed,
        nodes,
        members,
        settings,
        LinkPlan(loss=rng.choice((0.0, 0.05, 0.15)), duplication=0.05, spread_seconds=0.01, reorders=True),
        (ClientPlan("writer", tuple(sorted(writes + trims, key=lambda request: request.at))),),
        tuple(sorted(faults, key=lambda fault: fault.at)),
        _CHAOS_SECONDS,
        core=names,
        is_admitted=True,
        is_founded=True,
    )


def draw_values(rng):
    """Draw values, many of which are due, retried and cancelled just when a leader fails."""
    values = []
    for number in range(24):
        due_at = rng.randint(1, 5) + rng.choice((0.0, 0.01, 0.02, rng.random()))
        sent_at = rng.uniform(0.0, due_at)
        retry_at = rng.choice((sent_at, due_at, due_at)) + rng.uniform(0.0, 0.3)
        cancel_at = rng.choice((None, None, sent_at, due_at + rng.uniform(-0.02, 0.12)))
        modes = (rng.random() < 0.3, rng.random() < 0.5)
        values.append(Value(f"{_PREFIX}{number}", rng.choice(("", "s")), sent_at, due_at, *modes, retry_at, cancel_at))
    return values


class DelaySimulation(Simulation):
    """A simulated run with the owners of delayed values, and their rules."""

    def __init__(self, seed):
        super().__init__(draw_plan(seed))
        self.values = {value.id: value for value in draw_values(self.world.stream("delayed values"))}
        self.counts = Counter()
        self._log = self.invariants.group(LOG)
        self._fail = self.invariants.fail
        self._owner = SimulatedClient(
            ClientPlan("owner", lane_count=0), self.world, self.network, self.cluster.codec, self.invariants
        )
        self._loop = self._owner.engine.loop
        self._publisher = self.network.endpoint("publisher")
        self._tasks = []
        self._answered = set()
        self._check_others = self.invariants.requests.check_executed
        self.invariants.requests.check_executed = self._check_executed
        self._inspect_others = self.network.inspect
        self.network.inspect = self._inspect
        set_together = [each for each in self.plan.faults if each.kind == WALL_CLOCK_SET and len(each.targets) > 1]
        self._jump_seconds = sum(each.amount for each in set_together)

    # ---- the owners --------------------------------------------------------------------------------------------------

    def _begin(self):
        super()._begin()
        for value in self.values.values():
            self._tasks += [self._loop.start(self._own(value)), self._loop.start(self._retry(value))]
        rng = self.world.stream("rivals")
        self._tasks += [self._loop.start(self._rival(value, Random(rng.random()))) for value in self.values.values()]
        self._owner.start()

    async def _own(self, value):
        await self._loop.sleep(value.sent_at)
        await self._send(value, value.request())
        if value.cancel_at is not None:
            await self._loop.sleep(value.cancel_at)
            value.may_be_cancelled = True
            await self._send(value, Delay(0, value.id))

    async def _retry(self, value):
        await self._loop.sleep(value.retry_at)
        was_acknowledged = value.acknowledged_at is not None
        with suppress(NotDoneError):
            position = await self._owner.engine.reads.look_up(value.id, 1.0)
            self.counts[f"lookup {position.status}"] += 1
            if was_acknowledged and not value.may_be_cancelled and position.status not in ("waiting", "committed"):
                self._fail(NOT_LOST, f"a lookup calls {value.id} {position.status}")
        await self._send(value, value.request())

    async def _rival(self, value, rng):
        """Propose something that is no retry under the id of an acknowledged value, often just as a leader fails."""
        await self._loop.sleep(rng.choice((value.sent_at, value.due_at - 0.02, rng.randint(1, 5), _CHAOS_SECONDS)))
        while value.acknowledged_at is None:
            await self._loop.sleep(self.world.now + 0.01)
        text = b'"%b rival"' % value.id.encode()
        request = Delay(0, value.id, text, value.stream, at=_unix(value.due_at))
        if value.is_cancelled and rng.random() < 0.5:
            request = Delay(0, value.id, value.text, value.stream, milliseconds=1)
        kind = rng.choice(("published", "ordinary", "delayed"))
        if kind == "published":
            payload = json.dumps({"id": value.id, "value": json.loads(text), "reply": _RIVAL}).encode()
            with suppress(TransportError):
                self._publisher.publish(CHANNELS.json_channel(PROPOSE), payload)
            return
        try:
            if kind == "ordinary":
                await self._owner.engine.commands.commit(LOG, value.id, Command(value.id, text), 1.0)
            elif (answer := await ask(self._owner.engine, request, 1.0)).status != "committed":
                self._fail(ID_IN_USE, f"the rival {request} is called {answer.status}")
        except (IdWaitingError, IdCancelledError) as error:
            self.counts[f"{kind} {public_type(error).__name__}"] += 1
        except NotDoneError, OutcomeUnknownError:
            return

    async def _send(self, value, request):
        """Repeat a request until it has a final answer."""
        key = (value.id, not request.value)
        self._answered.discard(key)
        while key not in self._answered:
            if value.is_published:
                self._publish(request)
                await self._loop.sleep(self.world.now + 0.25)
                continue
            with suppress(OutcomeUnknownError):
                try:
                    answer = await ask(self._owner.engine, request, 1.0)
                except RejectedError as error:
                    self._note_refusal(value, str(error))
                else:
                    self._note(value, answer.status, answer.due, is_cancellation=not request.value)

    def _publish(self, request):
        text = {"cancel": request.id}
        if request.value:
            time = {"at": request.at} if request.at else {"delay_ms": request.milliseconds}
            text = {"id": request.id, "value": request.id, "stream": request.stream or None} | time
        with suppress(TransportError):
            self._publisher.publish(CHANNELS.json_channel(PROPOSE), json.dumps(text | {"reply": _REPLY}).encode())

    def _inspect(self, endpoint, channel, payload):
        """Check the published answers about delayed values, and leave everything else to the general checkers."""
        if not payload.startswith(b"{") or _PREFIX.encode() not in payload or endpoint is self._publisher:
            return self._inspect_others(endpoint, channel, payload)
        answer = json.loads(payload)
        value = self.values[answer.get("cancel") or answer["id"] or answer["value"]]
        if "revision" in answer:
            self._check_key(value, answer.get("key"))
        if channel == CHANNELS.json_channel(reply_channel(_RIVAL)):
            if "reason" not in answer:
                self._fail(ID_IN_USE, f"{endpoint.name} accepts the rival of {value.id}: {answer}")
            self.counts["published refusal"] += not answer.get("reason", "").startswith("unknown:")
        elif "reason" in answer:
            # The channel `rejected` also has the refusals of rivals.
            if channel == CHANNELS.json_channel(reply_channel(_REPLY)) and not answer["reason"].startswith("unknown:"):
                self._note_refusal(value, answer["reason"])
        elif channel == CHANNELS.json_channel(reply_channel(_REPLY)):
            self._note(value, answer.get("status", "committed"), answer.get("due"), is_cancellation="cancel" in answer)
        return payload.decode()

    # ---- the rules ---------------------------------------------------------------------------------------------------

    def _note(self, value, status, due, *, is_cancellation):
        self._answered.add((value.id, is_cancellation))
        self.counts[f"{'cancel' if is_cancellation else 'propose'} {status}"] += 1
        if value.acknowledged_at is None:
            value.acknowledged_at = self.world.now
        if status == "absent":
            self._fail(NOT_LOST, f"the cancellation of {value.id} does not find it")
        if status == "committed" and value.id not in self._log.revisions:
            self._fail(CERTAIN if is_cancellation else NOT_LOST, f"{value.id} is called committed, but has no entry")
        if status == "cancelled" and not value.may_be_cancelled:
            self._fail(NOT_LOST, f"{value.id} is cancelled, although nobody has asked for that")
        value.is_cancelled |= status == "cancelled"
        if status == "waiting":
            if due < self._earliest(value) or value.due not in (0, due):
                self._fail(NOT_EARLY, f"{value.id} is due at {due}, after {value.due}, for {value.request()}")
            value.due = due

    def _note_refusal(self, value, reason):
        """Only a value with a delay is refused, because after its cancellation it looks like a rescheduling."""
        if not (value.is_relative and reason.startswith("cancelled:")):
            self._fail(NOT_LOST, f"{value.id} is refused: {reason}")
        self._note(value, "cancelled", 0, is_cancellation=False)

    def _check_key(self, value, key):
        """The key of a value with a delay is known only once an answer has named its due time."""
        due = value.due if value.is_relative else _unix(value.due_at)
        if value.id in self._log.revisions and due and key != f"{due}-d{sha256(value.id.encode()).hexdigest()[:16]}":
            self._fail(ONE_KEY, f"{value.id} has the key {key}, for {value.request()} and the due time {value.due}")

    def _earliest(self, value):
        """Return the earliest due time that satisfies the request."""
        slack = _SKEW_MILLISECONDS - 1000 * min(0, self._jump_seconds) if value.is_relative else 0
        return _unix(value.due_at) - slack

    def _check_executed(self, group, commands, operations):
        delayed = [command for command in commands if _PREFIX.encode() in command.values[0]]
        self._check_others(group, [command for command in commands if command not in delayed], operations)
        for command in delayed:
            if b"rival" in command.values[0]:
                self._fail(ID_IN_USE, f"{command} has become an entry")
                continue
            value = self.values[json.loads(command.values[0])]
            if len(self._entries_of(value)) > 1:
                self._fail(NOT_DOUBLED, f"{value.id} has the entries {self._entries_of(value)}")
            if not self._jump_seconds and _unix(self.world.now) + _SKEW_MILLISECONDS < self._earliest(value):
                self._fail(NOT_EARLY, f"{value.id} is appended at {self.world.now:.3f} s, for {value.request()}")

    def _entries_of(self, value):
        return [entry for entry in self._log.entries if entry.value == value.text]

    def _is_over(self):
        is_settled = all(value.is_cancelled or value.id in self._log.revisions for value in self.values.values())
        return is_settled and all(task.done() for task in self._tasks)

    def _recover(self):
        recovery_seconds = super()._recover()
        self._until(_END_SECONDS, self._is_over)
        # A cancelled value must stay away when its time comes.
        self._until(max(self.world.now + 0.5, _CHAOS_SECONDS + 1 - self._jump_seconds), lambda: False)
        return recovery_seconds

    def judge(self):
        """Compare the final log with what the owners were told. The model of histories knows no delayed entries."""
        for value in self.values.values():
            self._judge_value(value)
        if not all(task.done() for task in self._tasks):
            self._fail("progress", "a delayed proposal or a cancellation has no answer")
        if self.invariants.violation is None and not self._jump_seconds:
            self._judge_order()

    def _judge_value(self, value):
        entries = self._entries_of(value)
        if value.is_cancelled and entries:
            self._fail(CERTAIN, f"{value.id} was cancelled, but has the entry {entries[0]}")
        if not value.is_cancelled and [(each.id, each.stream) for each in entries] != [(value.id, value.stream)]:
            self._fail(NOT_LOST, f"{value.id} has the entries {entries}")
        for entry in entries:
            self._check_key(value, to_decision(entry, mine=False).key)
        if entries and not self._may_be_hurried(value) and entries[0].time < max(value.due, self._earliest(value)):
            self._fail(NOT_EARLY, f"{value.id} is due at {value.due}, but has the entry {entries[0]}")

    def _may_be_hurried(self, value):
        """Return whether a cancellation may have completed a release, during which the leader's time went back."""
        is_set_back = any(each.kind == WALL_CLOCK_SET and each.amount < 0 for each in self.plan.faults)
        return value.may_be_cancelled and is_set_back

    def _judge_order(self):
        released = [value for value in self.values.values() if value.due and not value.is_cancelled]
        for first, second in permutations(released, 2):
            has_waited = _unix(first.acknowledged_at) + _SKEW_MILLISECONDS < second.due
            has_waited &= not self._may_be_hurried(second)
            if has_waited and first.due < second.due and self._log.revisions[first.id] > self._log.revisions[second.id]:
                self._fail(IN_ORDER, f"{second.id} is due after {first.id}, but precedes it")


def run_delays(seed):
    """Run the plan of a seed."""
    return DelaySimulation(seed).run()


def try_some(first, end):
    """Run the seeds from `first` up to `end`."""
    counts = Counter()
    found = []
    for seed in range(first, end):
        simulation = DelaySimulation(seed)
        result = simulation.run()
        counts += simulation.counts
        if result.violation is not None:
            found.append(result.report())
    return Ended("\n".join([f"{counts.total()} answers, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
