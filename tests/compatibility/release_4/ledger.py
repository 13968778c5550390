"""Replicated classes whose calls are in the samples ledger.tar.xz and twins.tar.xz."""

from collections import defaultdict

from redpaxos.machine import read


def options(ledger="Ledger"):
    return ("--machines", f"ledger=ledger:{ledger},twins=ledger:Twins")


class Ledger:
    counts: dict[str, int] = {}  # noqa: RUF012 - each replica gets a copy.

    def note(self, name: str) -> int:
        if not self.counts:
            self.counts = defaultdict(int)
        self.counts[name] = self.counts.get(name, 0) + 1
        return len(self.counts)

    @read
    def all(self) -> dict[str, int]:
        return self.counts


class Mended(Ledger):
    """A later version, which returns a different result for every old call."""

    def note(self, name: str) -> int:
        return -super().note(name)


class Twins:
    lists: list[list[int]] = []  # noqa: RUF012

    def share(self) -> None:
        self.lists = [[]] * 2

    def add(self, number: int) -> int:
        self.lists[0].append(number)
        return len(self.lists[1])
