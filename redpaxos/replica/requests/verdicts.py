"""Judge the evidence about a command. Its answer is final only with proof, and otherwise unknown.

Every proposer has a copy of each published proposal, but cannot see what another leader did with its own copy. So
handlers only collect *evidence*, and decide() says what that evidence proves.

Not every answer passes decide(). JsonAnnouncer announces a new entry on `chosen`, which is the normal success, and
commands.py builds several outcomes for clients by itself.
"""

from typing import Literal

from msgspec import Struct

from redpaxos.protocol.command_checks import has_values, is_retry
from redpaxos.protocol.messages.local import Refusal
from redpaxos.protocol.messages.wire import OVERLOADED, OutcomeKind
from redpaxos.protocol.slots.placeholders import NO_DIGEST
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.values import ERASED, Entry, LogCommand
from redpaxos.replica.requests.kept_proposals import has_value


class Unknown(Struct, frozen=True):
    """Why there is no proof."""

    reason: str
    # The outcome for a client. Only this node has the client's attempt, and so may know that it was never proposed.
    kind: OutcomeKind = OutcomeKind.UNKNOWN
    # The row that has the proof, if that row is damaged.
    damage: Damage | None = None

    def __str__(self) -> str:
        return f"unknown: {self.reason}"


class Abandoned(Unknown, frozen=True):
    """This node drops a request, and has no sign that any leader has decided it."""


class Rejected(Struct, frozen=True):
    """The request adds nothing."""

    reason: str

    def __str__(self) -> str:
        return self.reason


class TooLarge(Struct, frozen=True):
    """The request exceeds a limit. Whether all recent leaders had that limit, and whether the log may have its id."""

    reason: str
    is_limit_shared: bool
    may_be_retry: bool


Evidence = tuple[Entry, ...] | Refusal | TooLarge | Unknown
"""Entries have the command's id or, if it has none, equal values. Their erased values are hidden."""
Verdict = Literal["committed"] | Refusal | Rejected | Unknown

DECIDED_BEFORE = Unknown("another leader may have decided this request already")


def decide(command: LogCommand, evidence: Evidence, is_own: bool = False, is_trimmed: bool = False) -> Verdict:
    """Return what the evidence proves about a request.

    `is_own` says that the evidence is from the slot that this node proposed for this very request. With `is_trimmed`,
    the entries are a result of Appender.find(), and have a digest wherever their value is not the command's.
    """
    if is_own and type(evidence) is tuple and len(evidence) == 1 and evidence[0].value != ERASED:
        return "committed"
    if isinstance(evidence, Unknown):
        return evidence
    if isinstance(evidence, TooLarge):
        if not evidence.is_limit_shared:
            return Unknown(f"{evidence.reason}, but another proposer may have a higher value_bytes")
        if evidence.may_be_retry:
            return Unknown(f"{evidence.reason}, but a higher value_bytes may have applied before; look up the id")
        return Rejected(evidence.reason)
    # Equal values do not show whose request was executed.
    if not (command.id or is_own):
        return DECIDED_BEFORE
    if not has_value(command):
        return Unknown(OVERLOADED)
    if isinstance(evidence, Refusal):
        return evidence if is_retry(command, evidence.command) else DECIDED_BEFORE
    first = evidence[0]
    if ERASED in [entry.value for entry in evidence]:
        return _id_used(first, "erased") if command.id else DECIDED_BEFORE
    if is_own or has_values(command, evidence):
        return "committed"
    if not is_trimmed:
        return _id_used(first, "different, or in another stream")
    # A peer keeps no digest for an id that has expired in a slot that this node still lacks.
    return DECIDED_BEFORE if first.value == NO_DIGEST else _id_used(first, "trimmed")


def _id_used(entry: Entry, state: str) -> Rejected:
    return Rejected(f"the id was already chosen at revision {entry.revision}, whose value is {state}")
