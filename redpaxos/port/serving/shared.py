"""The parts that all connections of a port share."""

from redpaxos.client import Client
from redpaxos.port.calculator.batches import Calculator
from redpaxos.port.counts import PortCounts
from redpaxos.port.data.commits import Commits
from redpaxos.port.data.locks import FairLocks
from redpaxos.port.data.messages import MessageWatch
from redpaxos.port.data.scripts import Scripts
from redpaxos.port.data.store import LoopStore
from redpaxos.port.users import Logins, User


class PortParts:
    """The parts of one port, wired together. Only its event loop uses them."""

    def __init__(self, client: Client, calculator_program: str, users: dict[bytes, User]) -> None:
        self.counts = PortCounts()
        self.logins = Logins(users)
        self.store = LoopStore(client)
        self.calculator = Calculator(calculator_program, self.counts)
        self.commits = Commits(self.store, self.calculator, self.counts)
        self.scripts = Scripts(self.store, self.calculator)
        self.messages = MessageWatch(self.store)
        self.locks = FairLocks(self.store)
