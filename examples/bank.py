"""Replicate bank accounts across three application processes. Each embeds a node, and any one of them may crash.

Start Redis, then run each of these commands in its own terminal:

    python bank.py app1
    python bank.py app2
    python bank.py app3

Type lines such as `deposit ann 100`, `transfer ann bob 30` or `balance bob` into any of them. Set REDPAXOS_REDIS to use
a different Redis server.
"""

import sys

import redpaxos
from redpaxos.machine import read


class OverdrawnError(Exception):
    """An account has insufficient funds for a transfer."""


class Bank:
    """The leader runs these methods, and every node stores what they change."""

    cents: dict[str, int] = {}  # noqa: RUF012 - each node gets a copy.

    def deposit(self, name: str, cents: int) -> int:
        """Add to an account, and return its balance."""
        self.cents[name] = self.balance(name) + cents
        return self.cents[name]

    def transfer(self, source: str, target: str, cents: int) -> int:
        """Move money atomically, and return the new balance of the source account."""
        if not 0 <= cents <= self.balance(source):
            raise OverdrawnError(f"{source} has {self.balance(source)}")
        self.deposit(target, cents)
        return self.deposit(source, -cents)

    @read
    def balance(self, name: str) -> int:
        """Return the balance of an account."""
        return self.cents.get(name, 0)


def answer(bank: Bank, line: str) -> object:
    """Execute one line of input, and return the result."""
    match line.split():
        case ["deposit", name, cents] if cents.isdecimal():
            return bank.deposit(name, int(cents))
        case ["transfer", source, target, cents] if cents.isdecimal():
            return bank.transfer(source, target, int(cents))
        case ["balance", name]:
            return bank.balance(name)
    return "deposit NAME CENTS, transfer NAME NAME CENTS, or balance NAME"


def main(name: str) -> None:
    """Run an embedded node, and execute commands from standard input."""
    node = redpaxos.serve(name, cluster="bank", members=["app1", "app2", "app3"], machines={"bank": Bank})
    with node, node.connect() as cluster:
        bank = cluster.machine("bank").proxy(Bank, timeout=30)
        for line in sys.stdin:
            try:
                print(answer(bank, line), flush=True)
            except OverdrawnError:
                print("overdrawn", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
