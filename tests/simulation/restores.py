"""Restore a backup while clients act: `python -m tests.simulation.restores 1000 [FILE [SEED]]`.

The real restore runs under every fault. It is killed at random, and resumed by a new client. Real clients and a
publisher start about when it does, so that their requests are in flight at its first step. They must see either an
empty cluster or the whole backup, and a restore that has begun must finish.
"""

import io
import json
import logging
import sys
from collections import Counter
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from msgspec.structs import replace

from redpaxos.admin.backup import file, restore
from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import LoadLog
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.keys import KEY_VALUE
from redpaxos.protocol.messages.wire import Accept, Call, SubmitAppend, SubmitMerged
from redpaxos.protocol.slots.batch import commands_in, decode_batch
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Command
from redpaxos.simulation.scenarios.plan import CHANNELS, CLUSTER, LinkPlan, NodePlan, Plan
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.forgetting import truncating
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded
from redpaxos.transport.base import TransportError
from tests.helpers.parts import Ended
from tests.simulation.library import USER, ClientSimulation
from tests.simulation.seeds import try_seeds
from tests.simulation.truncated_logs import without_short_horizon

RESTORES = "restores"
"""The name of the invariant."""

_ENTRY_COUNT = 12
_FIRST_REVISION = 3
_KEYS = [f"saved/{number}" for number in range(4)]
_DECREES = ["saved-a", "saved-b"]
# One or two records fill a step, so that a small backup has many.
_STEP_BYTES = 120
_TIMEOUT_SECONDS = 0.6


def _entry(revision):
    """Return a saved entry. The first ones are trimmed, and the others form a stream, mostly without ids."""
    value = b"%d" % revision
    if revision < _FIRST_REVISION:
        return file.EntryRecord(revision, f"saved-{revision}", trimmed_value(value).decode(), time=revision)
    entry_id = "" if revision % 4 else f"saved-{revision}"
    return file.EntryRecord(revision, entry_id, value.decode(), 0, revision, "saved", revision - _FIRST_REVISION + 1)


def _backup():
    entries = [_entry(revision) for revision in range(1, _ENTRY_COUNT + 1)]
    origin = "old", "n1", datetime(2026, 1, 1, tzinfo=UTC), True
    records = [
        file.Header(file.SPARSE_FORMAT, RELEASE, *origin, 99, len(_KEYS), _ENTRY_COUNT, (), last_time=_ENTRY_COUNT),
        *(file.KeyRecord(key, b"saved", revision, revision, 1) for revision, key in enumerate(_KEYS, 1)),
        file.StreamRecord("saved", entries[-1].version, _ENTRY_COUNT),
        *entries,
        *(file.DecreeRecord(name, name, '"saved"') for name in _DECREES),
        file.Summary(len(_KEYS), _ENTRY_COUNT, len(_DECREES), first_revision=_FIRST_REVISION, streams=1),
    ]
    stream = io.BytesIO()
    file.write_records(stream, records)
    return file.BackupFile(stream)


class _KilledError(Exception):
    """Ends a run of the restore."""


class RestoreSimulation(ClientSimulation):
    """A simulated run with one restore, and clients that do not wait for it."""

    def __init__(self, plan):
        super().__init__(plan)
        self._log = self.invariants.group(LOG)
        self._store = self._log.reference.machines[KEY_VALUE]
        self._rng = self.world.stream("restore")
        # The clients start when the restore's first step is sent, or else when it is proposed.
        self._start_message = Call if self._rng.random() < 0.25 else Accept
        self._checksum = _backup().checksum.encode()
        self._is_step_sent = False
        self._is_over = False
        self._last_error = None

    def run(self):
        one_by_one = nullcontext(SimpleNamespace(map=map))
        with patch.multiple(restore, _STEP_BYTES=_STEP_BYTES, ThreadPoolExecutor=lambda *_: one_by_one):
            return super().run()

    def _begin(self):
        super()._begin()
        self.threads.start(self._restore)
        for number in range(3):
            self.threads.start(lambda name=f"{USER}{number}": self._use(name))

    def _inspect(self, endpoint, channel, payload):
        """Report the appends to the checkers, and check the JSON channels."""
        seen = super()._inspect(endpoint, channel, payload)
        if isinstance(seen, Envelope):
            if self._checksum in payload and any(type(each.message) is self._start_message for each in seen.messages):
                self._is_step_sent = True
            for group_message in seen.messages if endpoint.name.startswith(USER) else ():
                self._note_request(group_message.message)
        elif self._store.is_restoring and b'"stream":"saved"' in payload and b'"value"' in payload:
            self.invariants.fail(RESTORES, f"{endpoint.name} publishes a restored entry: {payload}")
        return seen

    def _note_request(self, message):
        if isinstance(message, SubmitAppend | SubmitMerged | LoadLog):
            for command in message.commands:
                self.invariants.requests.note_command(LOG, command)
        if isinstance(message, LoadLog) and message.commands:
            first = replace(message.commands[0], if_last_revision=message.first_revision - 1)
            self.invariants.requests.note_command(LOG, first)

    def _restore(self):
        """Run the restore with one new client after another, until it has finished or is refused."""

        def kill_at_random(*_):
            if self.world.now < self.plan.chaos_seconds and self._rng.random() < 0.02:
                raise _KilledError

        while not self._is_over:
            self.world.fired["restore started"] += 1
            endpoint = self.network.endpoint(f"{USER}restore-{self.world.fired['restore started']}")
            with Client(endpoint, CLUSTER, secret=self.plan.secret) as client:
                try:
                    restore.restore_backup(client, _backup(), timeout=5, progress=kill_at_random)
                    self.world.fired["restore finished"] += 1
                    self._is_over = True
                except (_KilledError, NotDoneError, OutcomeUnknownError) as error:
                    self._last_error = error
                except RejectedError as error:
                    self._last_error = error
                    # A new cluster finalizes its version only with all members, and some stay down after the faults.
                    may_finalize = self.world.now < self.plan.chaos_seconds or self._store.is_restoring
                    self._is_over = not (may_finalize and "cluster version" in str(error))
                    if self._is_over and self._store.is_restoring:
                        self.invariants.fail(RESTORES, f"the restore has begun, and cannot finish: {error}")
            self.threads.sleep(0.05)

    def _use(self, name):
        """Send random requests from about the restore's first step until it is over, and then each read once."""
        rng = self.world.stream(name)
        endpoint = self.network.endpoint(name)
        with Client(endpoint, CLUSTER, secret=self.plan.secret, timeout=_TIMEOUT_SECONDS) as client:
            with suppress(RedpaxosError):
                client.end_revision()
            while not (self._is_step_sent or self._store.restoration or self._is_over):
                self.threads.sleep(0.002)
            self.threads.sleep(rng.random() * self.plan.links.spread_seconds)
            writes = (
                lambda: client.propose(name),
                lambda: client.stream("other").append(name),
                lambda: self._publish(endpoint, f"{name}-{rng.getrandbits(32)}"),
                lambda: client.decide(f"other-{rng.randrange(3)}", name),
                lambda: client.kv.put("other", name),
                lambda: self._trim(client),
            )
            while not self._is_over:
                with suppress(RedpaxosError):
                    rng.choice(writes)()
                self._read(client, rng.choice(list(_READS)), rng.choice(("", *self.plan.members)))
                self.threads.sleep(rng.expovariate(20))
            for kind in _READS:
                self._read(client, kind, "")

    def _publish(self, endpoint, request_id):
        self.invariants.requests.note_command(LOG, Command(request_id, b"0"))
        with suppress(TransportError):
            endpoint.publish(CHANNELS.json_channel("propose"), json.dumps({"id": request_id, "value": 0}).encode())

    def _trim(self, client):
        """Trim nothing, which reveals where the log begins."""
        was_restoring = self._store.is_restoring
        if client.trim(1) > 1 and was_restoring and self._store.is_restoring:
            self.invariants.fail(RESTORES, "a client can trim the log")

    def _read(self, client, kind, node):
        """Check that a read shows nothing of the backup, or all of it once the restore has finished."""
        read, whole = _READS[kind]
        self.world.fired["read during the restore"] += self._store.is_restoring
        try:
            found = read(client, node)
        except RedpaxosError:
            return
        if found and (found != whole or self._store.is_restoring):
            self.invariants.fail(RESTORES, f"a client sees partial data in {kind}: {found}")

    def _recover(self):
        """Hold the prober back until the restore has begun, because its entry would make the restore refuse."""
        deadline = self.plan.chaos_seconds + self.plan.calm_seconds / 2
        self._until(deadline, lambda: self._is_over or self._store.restoration is not None)
        return super()._recover()

    def _has_progressed(self):
        return self._is_over and super()._has_progressed()

    def _missing_progress(self):
        return f"{super()._missing_progress()}; the restore's last error was {self._last_error!r}"

    def judge(self):
        """Count the slots that added no entry. The responses were checked as they arrived."""
        for number, execution in enumerate(self._log.executions):
            commands = commands_in(decode_batch(self._log.slots[number].value))
            if commands and not execution.command_count:
                is_page = getattr(commands[0], "is_restored", False)
                self.world.fired["page skipped" if is_page else "command skipped"] += 1


def _saved(entries):
    return [entry.value for entry in entries if entry.stream == "saved"]


_VALUES = list(range(_FIRST_REVISION, _ENTRY_COUNT + 1))
# Each kind of read, with its result for the whole backup.
_READS = {
    "a stream": (lambda client, node: _saved(client.stream("saved").read(node=node)), _VALUES),
    "the log": (lambda client, node: _saved(client.log(_FIRST_REVISION, node=node)), _VALUES),
    "the keys": (
        lambda client, node: [item.key for item in client.kv.ls("saved/", consistency="stale", node=node).items],
        _KEYS,
    ),
    "a lookup": (lambda client, node: bool(client.lookup("saved-4")), True),
}


def plan_with_restore(seed):
    """Return the plan of a seed: a new cluster whose links mostly let a restore advance during the faults."""
    rng = Random(f"restores {seed}")
    plan = draw_any(rng, seed)
    plan = replace(plan, chaos_seconds=plan.chaos_seconds + 1.5, limits=without_short_horizon(plan), is_admitted=True)
    plan = truncating(plan, rng) if rng.random() < 0.5 else plan
    links = replace(plan.links, loss=min(plan.links.loss, 0.03), spread_seconds=min(plan.links.spread_seconds, 0.01))
    # The faults begin once the cluster has had time to elect a leader.
    delay = rng.uniform(1, 3) * plan.settings.election_timeout_seconds
    faults = tuple(replace(fault, at=fault.at + delay) for fault in plan.faults)
    plan = replace(plan, faults=faults, chaos_seconds=plan.chaos_seconds + delay)
    plan = replace(plan, links=links, calm_delay_seconds=min(plan.calm_delay_seconds, 0.01))
    # A restore asks all nodes for their reports several times, and waits for those that are down.
    return upgraded(replace(plan, calm_seconds=plan.calm_seconds + 20))


def run(seed):
    """Run the restore of this seed."""
    return RestoreSimulation(plan_with_restore(seed)).run()


def run_on_slow_links(seed):
    """Run a restore without faults, which begins while commands are in flight."""
    members = ("n1", "n2", "n3")
    nodes = tuple(map(NodePlan, members))
    plan = Plan(seed, nodes, members, links=LinkPlan(spread_seconds=0.02), chaos_seconds=6, core=members)
    return RestoreSimulation(plan).run()


def try_some(first, end):
    """Run the seeds from `first` up to `end`."""
    counts = Counter()
    found = []
    for result in map(run, range(first, end)):
        counts += result.fired
        if result.violation is not None:
            found.append(result.report())
    shown = ("restore started", "restore finished", "read during the restore", "command skipped", "state lacked")
    summary = ", ".join([*(f"{kind} {counts[kind]}" for kind in shown), f"{len(found)} violations"])
    return Ended("\n".join([summary, *found]), is_wrong=bool(found))


if __name__ == "__main__":
    logging.disable(logging.WARNING)
    sys.exit(try_seeds(try_some))
