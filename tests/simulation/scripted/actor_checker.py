"""Check the messages of a single actor, to verify that an acceptor keeps its promises.

After an acceptor has promised or voted at a ballot, it never answers at a lower one, and its promise never falls, not
even in a restart. Lamport, "Paxos Made Simple", section 2.2, P1a. tests/simulation/exhaustive/verdict.py checks what
several actors do together, with the facts from here.
"""

from msgspec import Struct

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import Effects
from redpaxos.protocol.messages.local import Chosen, Message
from redpaxos.protocol.messages.wire import Accept, Accepted, Prepare, Promise, WireMessage
from redpaxos.tracing.ladder import describe_ballot


class Fact(Struct, frozen=True):
    """A public fact: an actor `voted` for, `proposed` or `learned` a value."""

    kind: str
    slot: int
    ballot: Ballot
    value: bytes


class ActorChecker:
    """Observes one actor through all its incarnations."""

    def __init__(self) -> None:
        self.facts: set[Fact] = set()
        # Every ballot that the actor prepared, promised or voted at.
        self.ballots: set[Ballot] = set()
        # The highest ballot at which the actor promised or voted. It may never answer at a lower one.
        self.highest_ballot = ZERO
        # The first broken promise, or an empty string.
        self.first_violation = ""

    def observe(self, received: Message, effects: Effects) -> None:
        """Record what the actor did after a message."""
        for send in effects.send:
            self._note(send.message)
            if isinstance(send.message, Accepted) and isinstance(received, Accept):
                self.facts.add(Fact("voted", received.slot, send.message.ballot, received.value))
        for local_message in effects.send_local:
            if isinstance(local_message, Chosen):
                self.facts.add(Fact("learned", local_message.slot, local_message.ballot, local_message.value))

    def inspect(self, acceptor: Acceptor) -> None:
        """Compare an acceptor's state with the messages that it has sent."""
        if acceptor.promised < self.highest_ballot:
            self._break(
                f"the promise fell from {describe_ballot(self.highest_ballot)} to {describe_ballot(acceptor.promised)}"
            )
        for vote in acceptor.votes.latest.values():
            if vote.ballot > acceptor.promised:
                self._break(f"a vote at {describe_ballot(vote.ballot)} above the promise")

    def forget(self) -> None:
        """Forget the highest ballot, because the disk was lost. The facts stay."""
        self.highest_ballot = ZERO

    def _note(self, message: WireMessage) -> None:
        if isinstance(message, Prepare | Promise | Accepted):
            self.ballots.add(message.ballot)
        if isinstance(message, Promise | Accepted):
            if message.ballot < self.highest_ballot:
                said = f"{type(message).__name__} at {describe_ballot(message.ballot)}"
                self._break(f"{said} after one at {describe_ballot(self.highest_ballot)}")
            self.highest_ballot = max(message.ballot, self.highest_ballot)
        if isinstance(message, Accept):
            self.facts.add(Fact("proposed", message.slot, message.ballot, message.value))

    def _break(self, what: str) -> None:
        self.first_violation = self.first_violation or what
