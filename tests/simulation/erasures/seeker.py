"""Try every request that could reveal an erased value. Only the checkers look at the responses."""

import json
from contextlib import suppress
from functools import partial

from redpaxos.protocol.effects import EVERYONE, PROPOSERS
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import ReadBackup, Section
from redpaxos.protocol.messages.log import EraseEntries, ReadSelection, ReadSlots, Selection
from redpaxos.protocol.messages.wire import ReadLog, Submit
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Command
from redpaxos.simulation.scenarios.plan import CHANNELS
from redpaxos.transport.base import TransportError
from tests.simulation.erasures.hiding import WITH_ERASED, replica_actor

_PAUSE_SECONDS = 0.4
_LAGGING_PAUSE_SECONDS = 0.1


class Seeker:
    """Asks all replicas for recently erased entries, and asks more often while one of them lacks an erasure."""

    def __init__(self, simulation, requested):
        """`requested` is the set of the revisions that the log may erase."""
        self._world = simulation.world
        self._nodes = simulation.nodes
        self._requests = simulation.invariants.requests
        self._proposals = simulation.invariants.proposals
        self._log = simulation.invariants.group(LOG)
        self._publisher = simulation.network.endpoint("publisher")
        self._keeps_ids = simulation.plan.settings.duplicate_window_days >= 1
        self._rng = self._world.stream("seeker")
        self._requested = requested
        self._sought_at = 0.0

    def seek(self, client):
        """Send some requests, if they are due."""
        lagging = [name for name, node in self._nodes.items() if self._lacks_erasure(replica_actor(node))]
        if self._world.now < self._sought_at + (_LAGGING_PAUSE_SECONDS if lagging else _PAUSE_SECONDS):
            return
        self._sought_at = self._world.now
        connection = client._thread.engine.connection  # noqa: SLF001
        if not connection.cluster_id:
            client.end_revision()

        async def send():
            for target, request in self._draw_requests(lagging):
                connection.send(target, LOG, request(next(connection.numbers)))

        client._thread.run(send)  # noqa: SLF001

    def _lacks_erasure(self, actor):
        if actor is None:
            return False
        missing = [slot for slot in self._log.erased.values() if slot >= actor.log_replica.next_slot]
        return bool(missing) and (actor.is_starting or min(missing) < actor.known_end)

    def _draw_requests(self, lagging):
        """Yield each target, with a function that makes its request from a number."""
        rng = self._rng
        log = self._log
        entry = log.entries[rng.choice(sorted(log.erased, key=log.erased.get)[-3:] or [1]) - 1]
        reads = (
            partial(ReadLog, first_revision=entry.revision, waits=True),
            partial(ReadSelection, selection=Selection(entry.version or entry.revision, 3, entry.stream), waits=True),
            partial(ReadSelection, selection=Selection(max(1, entry.revision - 1), takes_slots=True), waits=True),
            partial(ReadSlots, first_slot=entry.slot),
            partial(ReadBackup, backup=1, section=Section.LOG, position=entry.revision, release=RELEASE),
        )
        yield from ((target, read) for target in lagging or [EVERYONE] for read in rng.sample(reads, 2))
        name = rng.choice(lagging or list(self._nodes))
        actor = replica_actor(self._nodes[name])
        # A retry with another value gets the entries of its id. If that id had expired, it would be a new write.
        retry = Command(log.appended[max(each for each in log.appended if each <= entry.revision)].id, b"0")
        if actor is not None:
            yield name, partial(ReadLog, first_revision=actor.log_replica.next_revision, waits=True)
            if self._keeps_ids:
                yield name, partial(Submit, (retry,), incarnation=self._nodes[name].stores["log"].identity.incarnation)
        chance = rng.random()
        if chance < 0.2:
            reply = f"{WITH_ERASED}-{self._world.step_count}"
            self._requests.pages.note_published(reply, Selection(entry.revision))
            self._publish({"read": entry.revision, "reply": reply, "with_erased": True})
        elif chance < 0.4 and self._keeps_ids:
            request = {"id": retry.id, "value": 0}
            self._proposals.note_published(LOG, retry, "", json.dumps(request).encode())
            self._publish(request)
        elif chance < 0.6:
            # The leader must not rely on the client to check the cluster version and the end of the log.
            revision = len(log.entries) + rng.randrange(2)
            self._requested.add(revision)
            yield PROPOSERS, partial(EraseEntries, revisions=(revision,))

    def _publish(self, request):
        with suppress(TransportError):
            self._publisher.publish(CHANNELS.json_channel("propose"), json.dumps(request).encode())
