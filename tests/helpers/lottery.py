"""A replicated class that is not deterministic, and the warnings of its cluster."""

import threading
from random import SystemRandom

from redpaxos.admin.health import Health
from redpaxos.machine import read

ENTERED = threading.Event()
LET_GO = threading.Event()


class Lottery:
    draws: dict[int, float] = {}  # noqa: RUF012

    def draw(self, ticket: int, *, waits: bool = False) -> float:
        if waits:
            ENTERED.set()
            LET_GO.wait()
        self.draws[ticket] = self.draws.get(ticket, 0) + SystemRandom().random()
        return self.draws[ticket]

    @read
    def all(self) -> dict[int, float]:
        return self.draws


def warnings(client):
    return [warning.text for warning in Health(client.status()).early_warnings() if warning.kind == "class_impaired"]
