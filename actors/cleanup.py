"""Stop the Pykka actors that a test has started."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pykka

_STOP_SECONDS = 60.0  # Only an actor that hangs takes this long.


@contextmanager
def stopping_new_actors() -> Iterator[None]:
    """When the block ends, stop every actor that was started during it."""
    earlier = {actor.actor_urn for actor in pykka.ActorRegistry.get_all()}
    try:
        yield
    finally:
        # A supervisor may start further actors while these stop.
        while started := [actor for actor in pykka.ActorRegistry.get_all() if actor.actor_urn not in earlier]:
            earlier.update(actor.actor_urn for actor in started)
            with ExitStack() as stopping:  # The newest stops first, and one that hangs does not spare the others.
                for actor in started:
                    stopping.callback(_stop_or_name, actor)


def _stop_or_name(actor: "pykka.ActorRef[Any]") -> None:
    try:
        actor.stop(timeout=_STOP_SECONDS)
    except pykka.Timeout as error:
        error.add_note(f"the actor {actor} did not stop, because its thread is blocked or busy")
        raise
