"""The second version adds the method `tip` with its field, and a seat as an argument and in each ticket."""

from dataclasses import dataclass, field
from uuid import UUID, uuid4

from redpaxos.machine import read


@dataclass
class Ticket:
    id: UUID
    serial: int
    cents: int
    scans: list[str] = field(default_factory=list)
    seat: str = ""


@dataclass
class Office:
    # An order that was executed twice would have two tickets.
    tickets: dict[str, list[Ticket]] = field(default_factory=dict)
    sold_count: int = 0
    tips: dict[str, list[UUID]] = field(default_factory=dict)

    def sell(self, order: str, seat: str = "") -> Ticket:
        ticket = Ticket(uuid4(), self.sold_count, cents=1000, seat=seat)
        self.tickets.setdefault(order, []).append(ticket)
        self.sold_count += 1
        return ticket

    def scan(self, order: str, scan: str) -> int:
        scans = self.tickets[order][0].scans
        scans.append(scan)
        return len(scans)

    def tip(self, order: str) -> UUID:
        receipt = uuid4()
        self.tips.setdefault(order, []).append(receipt)
        return receipt

    @read
    def tickets_of(self, order: str) -> list[Ticket]:
        return self.tickets.get(order, [])
