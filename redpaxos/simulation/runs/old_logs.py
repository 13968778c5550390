"""Fill the stores as a cluster before OLDEST_RELEASE has left them when all its nodes were stopped.

Every acceptor has voted for every slot, but no replica has learned one. So the first leader recovers the slots, and
each replica executes them under the old rules.
"""

from collections.abc import Iterable

from redpaxos.paxos.membership.admission import ACCEPTOR_STORE
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.wire import Call
from redpaxos.protocol.releases import FIRST_RELEASE
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.records import Promised, Voted
from redpaxos.protocol.values import Action, CloseSession, OpenSession, Operations, Upgrade
from redpaxos.simulation.checkers.invariants import OLD_BALLOT, Invariants
from redpaxos.simulation.scenarios.plan import OLD_CLIENT, OldLog
from redpaxos.simulation.world.node import SimulatedNode

# The first session of a log has this number.
_SESSION = 1


def write_old_log(old_log: OldLog, nodes: Iterable[SimulatedNode], invariants: Invariants) -> None:
    """Write the votes to the stores of the first members, where the checkers see them like any others."""
    for machine, command in old_log.calls:
        invariants.requests.note_operation(machine, command)
    actions = _actions_of(old_log)
    operations = tuple(action for action in actions if isinstance(action, Operations))
    invariants.session_leases.note_call(Call(operations, attempt=0, incarnation=0))
    values = (encode_batch(OLD_BALLOT, (action,)) for action in actions)
    votes = [Voted(LOG, slot, OLD_BALLOT, value) for slot, value in enumerate(values)]
    for node in nodes:
        if "acceptor" in node.plan.roles and not node.plan.comes_later:
            storage = node.disk(ACCEPTOR_STORE).open()
            storage.write((Promised(LOG, OLD_BALLOT), *votes), sync=True)
            storage.close()


def _actions_of(old_log: OldLog) -> list[Action]:
    """Return the action of each slot: the upgrade to the log's release, and a session that makes its calls."""
    actions: list[Action] = [Upgrade(old_log.release)] if old_log.release > FIRST_RELEASE else []
    actions.append(OpenSession(OLD_CLIENT, nonce=0, expiry_milliseconds=60_000))
    for number, (machine, command) in enumerate(old_log.calls, 1):
        actions.append(Operations(_SESSION, number, number, machine, (command,)))
    return [*actions, CloseSession(_SESSION)]
