"""Two proposers want different values at the same time. One is refused, and both end up with the same value.

Run it with `python examples/duel.py`. It needs no server.
"""

import threading
from concurrent.futures import ThreadPoolExecutor

from redpaxos.actors import Acceptor, Network, Proposer
from redpaxos.transport.memory import MemoryHub, MemoryTransport

WISHES = {"alice": "tea", "bob": "coffee"}

hub = MemoryHub()
has_proposed = {name: threading.Event() for name in WISHES}


class SlowTransport(MemoryTransport):
    """Delays a proposer's value until the other has sent its own.

    Without this, the faster proposer often wins unopposed.
    """

    def publish(self, channel: str, payload: bytes) -> None:
        """Publish a message, but delay an `accept` until both proposers have sent one."""
        sender = channel.rpartition(":acceptors:from:")[2]
        if sender in WISHES and f'"{WISHES[sender]}"'.encode() in payload:
            has_proposed[sender].set()
            for event in has_proposed.values():
                event.wait(timeout=10)
        super().publish(channel, payload)


network = Network(lambda: SlowTransport(hub))
acceptors = [Acceptor.start(network, number, acceptors=[1, 2, 3]) for number in (1, 2, 3)]
proposers = [Proposer.start(network, name, acceptors) for name in WISHES]

with network.record() as recording, ThreadPoolExecutor() as threads:
    decisions = list(threads.map(Proposer.propose, proposers, WISHES.values()))
    recording.wait_for("refused")
    recording.wait_for("chosen")

for actor in (*proposers, *acceptors):
    actor.stop()

print(recording.ladder())
for (name, wish), decision in zip(WISHES.items(), decisions, strict=True):
    print(f"{name} wanted {wish}, and gets {decision.value}")
