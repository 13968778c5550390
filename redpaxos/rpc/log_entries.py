"""The contents of the log, slot by slot: commands, and what sessions did to the state machines."""

from msgspec import Struct

from redpaxos.paxos.batch import decode_batch
from redpaxos.paxos.messages.log import ChosenSlot
from redpaxos.paxos.values import CloseSession, Command, DigestRequest, ExpireSession, MajorityDigest, OpenSession, Operations

LoggedAction = OpenSession | Operations | CloseSession | ExpireSession | DigestRequest | MajorityDigest
"""An action that gives no entry: a session was opened, executed operations, was closed or expired, or replicas compared their states."""


class LoggedCommand(Struct, frozen=True):
    """A proposed value. Its `revision` is 0 if the log had its id before, because then it gave no entry."""

    revision: int
    id: str
    # The JSON text as the client wrote it.
    json: bytes


class LoggedSlot(Struct, frozen=True):
    """What was chosen for a slot, and the ballot (round, node) at which it was. A slot without actions is a NOOP."""

    slot: int
    ballot: tuple[int, str]
    actions: tuple[LoggedCommand | LoggedAction, ...]


def logged_slot(slot: int, chosen: ChosenSlot) -> LoggedSlot:
    """Return the contents of a slot in the form that callers get."""
    revisions = iter(chosen.revisions)
    actions = tuple(
        LoggedCommand(next(revisions), action.id, action.value) if isinstance(action, Command) else action
        for action in decode_batch(chosen.value).actions
        if isinstance(action, Command | LoggedAction)
    )
    return LoggedSlot(slot, (chosen.ballot.round, chosen.ballot.node), actions)
