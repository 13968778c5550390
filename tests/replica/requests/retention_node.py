"""A node that applies retention to its log."""

import json

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import HEARTBEAT, Begin, Expired, Propose, StartCampaign
from redpaxos.protocol.messages.log import LogStart
from redpaxos.protocol.messages.wire import (
    Accept,
    Accepted,
    AskChosen,
    AskReport,
    Echo,
    Heartbeat,
    Outcome,
    Promise,
    ReadLog,
    Report,
    Submit,
)
from redpaxos.protocol.settings import Settings, shared_values
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Command, Upgrade
from redpaxos.replica.assembly import assemble_learner, assemble_proposer
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.execution.purge import PURGE
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import FIRST, context, empty_store, end_cycle, started
from tests.helpers.packs import with_unpacked

DAY = 24 * 60 * 60 * 1000


def command(name):
    return Command(name, b'"secret %b"' % name.encode())


def report(settings, kind="proposer", actors=("acceptor", "proposer"), **more):
    """Return an actor's report."""
    return Report(json.dumps({"kind": kind, "actors": actors, "settings": shared_values(settings), **more}).encode())


class Node:
    """The log's roles on a store. Two acceptors vote for whatever they propose, and have the same settings."""

    def __init__(self, assemble=assemble_learner, name="a1", **settings):
        self.store, self.context, self.assemble = empty_store(), context(name, settings=Settings(**settings)), assemble
        self.restart()

    def restart(self, *, awaits_heartbeat=False):
        self.roles = self.assemble(self.context, LOG, self.store)
        self.replica = self.roles.role(Replica)
        self.receive(Begin())
        if not awaits_heartbeat:
            self.roles.role(ErasureBarrier).handle("p1", Heartbeat(FIRST, self.replica.next_slot))

    def receive(self, message, source="p1"):
        """Deliver a message, run the purge, and return all resulting messages."""
        effects = end_cycle(self.store, self.roles, self.roles.handle(source, message))
        while self.replica.backlog:
            effects += end_cycle(self.store, self.roles, self.roles.work())
        said = [send.message for send in effects.send]
        for accept in [one for one in said if isinstance(one, Accept)]:
            for acceptor in ("a1", "a2"):
                said += self.receive(Accepted(accept.ballot, accept.slot, accept.slot), acceptor)
        return said + self.receive(Expired(PURGE)) if PURGE in started(effects) else said

    def propose(self, *commands):
        return [one.entries[0] for one in self.receive(Submit(commands, 1, 1), "c") if isinstance(one, Outcome)]

    def wait(self, days=0):
        """Let these days pass, or else the pause between two trims."""
        self.context.time.milliseconds += int(days * DAY) or 10_000
        # The first check asks the other nodes, and the second one counts their votes.
        for _ in range(20):
            said = self.receive(Expired(HEARTBEAT))
            for acceptor in ("a1", "a2"):
                self.receive(Echo(self.roles.role(LogProposer).phase.ballot), acceptor)
                if AskReport() in said:
                    self.receive(report(self.context.settings), acceptor)

    def read(self, revision):
        (page,) = self.receive(ReadLog(7, revision), "c")
        return page if isinstance(page, LogStart) else [(entry.revision, entry.id) for entry in page.entries]

    def stored(self):
        """Return the bytes of all slots, followed by the values in their packs."""
        return with_unpacked(b"".join(slot.value for slot in self.store.learned(LOG, 0, 1 << 20)))

    def learn_from(self, other):
        self.receive(other.receive(AskChosen(self.replica.next_slot), "a1")[0])


def leading(*batches, **settings):
    """Return a leader that has one slot for each of these strings, with a command for each character."""
    node = Node(assemble_proposer, "p1", **settings)
    node.receive(StartCampaign(ZERO))
    for acceptor in ("a1", "a2"):
        node.receive(Promise(FIRST, 0, END_SLOT, ()), acceptor)
    node.receive(Propose((Upgrade(RELEASE),)))
    for names in batches:
        node.receive(Propose(tuple(map(command, names))))
    return node
