"""The result of comparing one seed with a model."""

from typing import NamedTuple

from redpaxos.simulation.checkers.invariants import Violation


class Verdict(NamedTuple):
    violation: Violation | None = None


def differs(invariant: str, text: str) -> Verdict:
    return Verdict(Violation(invariant, text))
