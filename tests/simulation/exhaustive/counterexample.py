"""Draw the events of a counterexample as a sequence diagram."""

from collections.abc import Sequence

from msgspec import Struct

from redpaxos.protocol.messages.local import Expired, StartCampaign
from redpaxos.tracing.ladder import ActorEvent, Arrow, Remark, Row, describe, draw
from tests.simulation.exhaustive.actors import Event, Received


class Happened(Struct, frozen=True):
    """An event, and the actor at which it happened."""

    actor: str
    event: Event


def draw_counterexample(actors: Sequence[str], happened: Sequence[Happened], ending: str) -> str:
    """Return the diagram with the proposers on the left, and the violation at the end."""
    ordered = sorted(actors, key=lambda name: (not name.startswith("p"), name))
    return draw(ordered, [*(_row(one.actor, one.event) for one in happened), Remark(ending)])


def _row(actor: str, event: Event) -> Row:
    if not isinstance(event, Received):
        if event.kept is not None:
            return ActorEvent(actor, "crash, old copy")
        return ActorEvent(actor, "crash, restart" if event.loses_unsynced else "killed, restart")
    match event.message:
        case Expired(timer=timer):
            return ActorEvent(actor, f"{timer} timer")
        case StartCampaign():
            return ActorEvent(actor, "told to lead")
        case message if event.source == actor:
            return ActorEvent(
                actor, describe(message) if not hasattr(message, "ballot") else f"hears its own {describe(message)}"
            )
        case message:
            return Arrow(event.source, (actor,), describe(message))
