"""Check the state of a system: which values the votes have chosen, and whether all actors agree with them.

A value is chosen for a slot when a majority of acceptors has voted for it at one ballot. This is counted from what the
acceptors wrote, not from what learners believe. Lamport, "Paxos Made Simple", section 2.1.
"""

from collections.abc import Collection, Iterable, Iterator

from redpaxos.protocol.ballot import Ballot
from redpaxos.tracing.ladder import describe_ballot, describe_value
from tests.simulation.scripted.actor_checker import Fact


def judge(facts: Iterable[tuple[str, Fact]], majority_count: int, checks: Collection[str]) -> str:
    """Return what is wrong, or an empty string. Each fact comes with its actor."""
    return next((what for check, what in _findings(list(facts), majority_count) if check in checks), "")


def _findings(facts: list[tuple[str, Fact]], majority_count: int) -> Iterator[tuple[str, str]]:
    chosen = chosen_by_votes(facts, majority_count)
    for slot, values in chosen.items():
        if len(values) > 1:
            description = " and ".join(
                f"{describe_value(value)} at {describe_ballot(ballot)}" for value, ballot in values.items()
            )
            yield "agreement", f"agreement: slot {slot} has two chosen values, {description}"
    for actor, fact in facts:
        if fact.kind == "learned" and fact.value not in chosen.get(fact.slot, {}):
            yield (
                "agreement",
                (
                    f"agreement: {actor} learned {describe_value(fact.value)} for slot {fact.slot}, "
                    "which no majority voted for"
                ),
            )
    values_of: dict[tuple[int, Ballot], bytes] = {}
    for _, fact in facts:
        if fact.kind != "learned" and values_of.setdefault((fact.slot, fact.ballot), fact.value) != fact.value:
            two = f"{describe_value(values_of[fact.slot, fact.ballot])} and {describe_value(fact.value)}"
            yield (
                "one value a ballot",
                f"one value a ballot: {two} at {describe_ballot(fact.ballot)} in slot {fact.slot}",
            )


def chosen_by_votes(facts: Iterable[tuple[str, Fact]], majority_count: int) -> dict[int, dict[bytes, Ballot]]:
    """Return the chosen values of each slot, each with the lowest ballot that chose it."""
    voters: dict[tuple[int, Ballot, bytes], set[str]] = {}
    for actor, fact in facts:
        if fact.kind == "voted":
            voters.setdefault((fact.slot, fact.ballot, fact.value), set()).add(actor)
    chosen: dict[int, dict[bytes, Ballot]] = {}
    for (slot, ballot, value), names in sorted(voters.items()):
        if len(names) >= majority_count:
            chosen.setdefault(slot, {}).setdefault(value, ballot)
    return chosen
