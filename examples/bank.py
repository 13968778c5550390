"""A bank whose accounts live in the three processes of an application. Each runs a node, and any one may die.

Start Redis, and then each of these in a terminal of its own:

    python bank.py app1
    python bank.py app2
    python bank.py app3

Type lines such as `deposit ann 100`, `transfer ann bob 30` or `balance bob` into any of them. REDPAXOS_REDIS names
another Redis.
"""

import sys

import redpaxos
from redpaxos.machine import read


class OverdrawnError(Exception):
    """An account has too little for a transfer."""


class Bank:
    """The leader runs these methods, and every node stores what they change."""

    cents: dict[str, int] = {}  # noqa: RUF012 - each node gets a copy.

    def deposit(self, name: str, cents: int) -> int:
        """Add to an account, and return its balance."""
        self.cents[name] = self.balance(name) + cents
        return self.cents[name]

    def transfer(self, source: str, target: str, cents: int) -> int:
        """Move money in one step, and return what the source has left."""
        if not 0 <= cents <= self.balance(source):
            raise OverdrawnError(f"{source} has {self.balance(source)}")
        self.deposit(target, cents)
        return self.deposit(source, -cents)

    @read
    def balance(self, name: str) -> int:
        """Return what an account has."""
        return self.cents.get(name, 0)


def answer(bank: Bank, line: str) -> object:
    """Carry out one typed line."""
    match line.split():
        case ["deposit", name, cents] if cents.isdecimal():
            return bank.deposit(name, int(cents))
        case ["transfer", source, target, cents] if cents.isdecimal():
            return bank.transfer(source, target, int(cents))
        case ["balance", name]:
            return bank.balance(name)
    return "deposit NAME CENTS, transfer NAME NAME CENTS, or balance NAME"


def main(name: str) -> None:
    """Run a node, and serve standard input."""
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
