"""The range: the actors of a real node, built and never started, each shot at on a stage of its own; and a client's
line.

Every shot is judged at once: what must be refused is counted once, as what it is, and changes, writes and sends
nothing.
"""

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any

from redpaxos.actors.acceptor import AcceptorCycle
from redpaxos.actors.cycle import Cycle
from redpaxos.actors.learner import LearnerCycle
from redpaxos.actors.proposer import ProposerCycle
from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.batch import encode_batch
from redpaxos.paxos.effects import ACCEPTORS
from redpaxos.paxos.errors import InvariantViolation
from redpaxos.paxos.messages.codec import Codec
from redpaxos.paxos.messages.membership import Members, StoreMismatch
from redpaxos.paxos.messages.wire import Accept, Echo, Heartbeat, Prepare
from redpaxos.paxos.values import Command
from redpaxos.rpc.connection import Connection
from redpaxos.rpc.loop import Loop
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.actors.stage import CHANNELS, Stage
from tests.fuzz.shots import ANYTHING, BAD_JSON, DUPLICATE, JSON_KINDS, STORES, Gunner, Shot

_BALLOT = Ballot(1, "n2")


class Target:
    """One actor that knows n2 and has something to lose."""

    def __init__(self, kind: type[Cycle], chance: Random) -> None:
        self._kind = kind
        self._sequences: dict[str, int] = {}
        self._gunner = Gunner(chance, self._sequences, takes_json=kind is ProposerCycle)
        self._set_up()

    def _set_up(self) -> None:
        """Build the actor, and let n2 introduce itself."""
        self.stage = Stage(self._kind)
        self._actor = self.stage.actor
        for store in STORES:
            self._introduce(store)
        self.stage.journal.clear()
        self._report = self._actor.report()

    def _introduce(self, store: str) -> None:
        """n2 leads, and proposes; its acceptor says that it hears so."""
        value = encode_batch(_BALLOT, (Command("id", b"1"),))
        messages = (
            (Prepare(_BALLOT, 0), Accept(_BALLOT, 0, value, 0), Heartbeat(_BALLOT, 0))
            if store == "log"
            else (Echo(_BALLOT),)
        )
        payload, number = self.stage.store_frame("n2", store, *messages)
        self._sequences[store] = number
        self.stage.put_frame(CHANNELS.outgoing(ACCEPTORS, "n2"), payload)
        self.stage.drain()

    def draw(self) -> Shot:
        """The next shot."""
        return self._gunner.draw()

    def shoot(self, shot: Shot) -> str:
        """Let the actor have it; what is wrong with how it took it, or nothing."""
        before = self._report
        self.stage.put_frame(shot.channel, shot.payload)
        try:
            self.stage.drain()
        except InvariantViolation:
            # A member that lies, as sound frames with anything in them do, may stop a node; it may not make it go on.
            self._set_up()
            return "" if shot.expected == ANYTHING else "an invariant was violated"
        except Exception as error:
            return f"it crashed: {type(error).__name__}: {error}"
        self._report = self._actor.report()
        if shot.expected == ANYTHING:
            self.stage.journal.clear()
            return ""
        counted = Counter(self._report["refused"]) - Counter(before["refused"])
        wrong = _misjudged(shot, counted, self._report["duplicates"] - before["duplicates"]) or self._consequences(shot)
        return wrong or ("" if _state(self._report) == _state(before) else f"its state changed to {self._report}")

    def _consequences(self, shot: Shot) -> str:
        """What was written or said, that should not have been."""
        writes, said = self.stage.writes, self.stage.said
        announced = len(self.stage.journal) - len(writes) - len(said)
        self.stage.journal.clear()
        if writes:
            return f"it wrote {writes}"
        if shot.expected == "stranger":
            said = [message for message in said if not isinstance(message, StoreMismatch)]
        if shot.expected == "other members":
            # It may have missed a change, and asks.
            said = [message for message in said if not isinstance(message, Members)]
        if said:
            return f"it said {said}"
        return "" if announced <= (shot.expected == BAD_JSON) else "it announced something"


class ClientTarget:
    """A client's line, which hears what it did not ask for."""

    def __init__(self, chance: Random) -> None:
        self._connection = Connection(
            Loop(0.0), MemoryTransport(MemoryHub()), "demo", "client-1", codec=Codec("demo"), random=Random(0)
        )
        self._sequences = dict.fromkeys(STORES, 1)
        self._gunner = Gunner(chance, self._sequences, takes_json=False)
        self._heard: list[object] = []

    def draw(self) -> Shot:
        """The next shot that a client can know to be one: it counts no members, and remembers no stores."""
        while (shot := self._gunner.draw()).way in _NOT_FOR_CLIENTS:
            pass
        return shot

    def shoot(self, shot: Shot) -> str:
        """Let the line have it; what is wrong with how it took it, or nothing."""
        refused = Counter(self._connection.refused)
        try:
            self._connection.hear(shot.channel, shot.payload)
        except Exception as error:
            return f"it crashed: {type(error).__name__}: {error}"
        counted = self._connection.refused - refused
        return "" if shot.expected == ANYTHING else _misjudged(shot, counted, 0)


_NOT_FOR_CLIENTS = (
    "a client that calls itself a member",
    "a node with other members",
    "a node on another disk",
    "replayed",
)

TARGETS: dict[str, Callable[[Random], "Target | ClientTarget"]] = {
    "acceptor": lambda chance: Target(AcceptorCycle, chance),
    "proposer": lambda chance: Target(ProposerCycle, chance),
    "learner": lambda chance: Target(LearnerCycle, chance),
    "client": ClientTarget,
}


def _state(report: dict[str, Any]) -> dict[str, Any]:
    """What an actor reports of itself, without what it counts."""
    return {
        name: value
        for name, value in report.items()
        if name not in ("refused", "other_clusters", "duplicates", "gaps", "groups")
    }


def _misjudged(shot: Shot, counted: Counter[str], repeated: int) -> str:
    """Whether the shot was counted as anything else than what it is."""
    if shot.expected == DUPLICATE:
        return (
            ""
            if not counted and repeated == 1
            else f"counted as {dict(counted)} and {repeated} duplicates, not as a duplicate"
        )
    kinds = JSON_KINDS if shot.expected == BAD_JSON else (shot.expected,)
    if sum(counted.values()) == 1 and all(kind in kinds for kind in counted) and not repeated:
        return ""
    return f"counted as {dict(counted)} and {repeated} duplicates, not as {shot.expected}"
