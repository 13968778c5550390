"""The model must be able to fail: TLC finds each well-known Paxos bug that is injected into it.

`make test` tries the first.
"""

import pytest
from msgspec import Struct

from tests.verification.spec.tlc import check

pytestmark = [pytest.mark.needs("java"), pytest.mark.timeout(300)]

_CONFIG = """SPECIFICATION Spec
CONSTANTS
    Acceptors = {{"a1", "a2", "a3"}}
    PrepareCount = {prepare_count}
    AcceptCount = {accept_count}
    Proposers = {{1, 2}}
    Learners = {{}}
    FirstOwner = {first_owner}
    Commands = {{{commands}}}
    MaxRound = {max_round}
    MaxSlot = {max_slot}
    Window = 2
    Paging = {paging}
    Init <- {start}
{overrides}
INVARIANTS Agreement ChosenForEver OneValuePerBallot VotesNotAbovePromise NoLeaderIsSurprised
{properties}
"""


class Mutant(Struct, frozen=True):
    """The overriding definitions, the initial state, and the property that TLC must find violated."""

    name: str
    overrides: dict[str, str]
    start: str
    violated: str
    max_round: int = 1
    max_slot: int = 0
    paging: bool = False
    accept_count: int = 2
    commands: str = '"x"'
    first_owner: int = 0
    properties: str = ""


MUTANTS = (
    Mutant(
        "a promise is not persisted", {"PromiseOnDisk": "PromiseForgotten"}, "ProposedToTwo", "VotesNotAbovePromise"
    ),
    Mutant(
        "a promise falls",
        {"PromiseOnDisk": "PromiseForgotten"},
        "ProposedToTwo",
        "PromisesNeverFall",
        properties="PROPERTY PromisesNeverFall",
    ),
    Mutant("a vote is not persisted", {"VotesOnDisk": "VotesForgotten"}, "ChosenByTwo", "NoLeaderIsSurprised"),
    Mutant(
        "a round is not persisted",
        {"RoundOnDisk": "RoundForgotten"},
        "ProposedToTwo",
        "OneValuePerBallot",
        commands='"x", "y"',
    ),
    Mutant(
        "a vote below the promise",
        {"MayVote": "VotesForAnything", "Raised": "PromiseStays"},
        "ProposedToTwo",
        "NoLeaderIsSurprised",
    ),
    Mutant(
        "a vote that does not raise the promise",
        {"Raised": "PromiseNotRaised"},
        "ProposedToTwo",
        "VotesNotAbovePromise",
    ),
    Mutant(
        "ballots of one round are taken for equal", {"Below": "BelowByRound"}, "ProposedToTwo", "NoLeaderIsSurprised"
    ),
    Mutant("the highest vote is not kept", {"Keeps": "FirstIsKept"}, "TwoVotes", "ChosenForEver", max_round=2),
    Mutant("no vote is kept", {"Keeps": "NoneIsKept"}, "ChosenByTwo", "NoLeaderIsSurprised"),
    Mutant(
        "a quorum by the count of messages", {"Prepared": "PreparedByMessages"}, "ChosenByTwo", "NoLeaderIsSurprised"
    ),
    Mutant("votes of different ballots add up", {"Voters": "VotersAtAnyBallot"}, "ProposedToTwo", "Agreement"),
    Mutant("one vote is believed", {"Accepted": "OneVoterIsEnough"}, "ProposedToTwo", "NoLeaderIsSurprised"),
    Mutant("quorums that need not meet", {}, "ProposedToTwo", "NoLeaderIsSurprised", accept_count=1),
    Mutant(
        "anybody begins without phase 1",
        {"MayProposeFirst": "AnybodyProposesFirst"},
        "Nothing",
        "NoLeaderIsSurprised",
        first_owner=1,
    ),
    Mutant(
        "a first ballot is used again",
        {"RoundAfterFirst": "RoundNotWritten"},
        "Nothing",
        "OneValuePerBallot",
        first_owner=1,
        commands='"x", "y"',
    ),
    Mutant(
        "gaps are counted over", {"FreeSlot": "FreeSlotByCount"}, "ChosenAfterAGap", "NoLeaderIsSurprised", max_slot=1
    ),
    Mutant(
        "a page that leaves votes out",
        {"IsGapless": "AnyPageIsGapless"},
        "PageAsked",
        "NoLeaderIsSurprised",
        max_slot=1,
        paging=True,
        commands="",
    ),
    Mutant(
        "one page is taken for all",
        {"Complete": "AnyPageIsComplete"},
        "PageAskedAfterAGap",
        "NoLeaderIsSurprised",
        max_slot=1,
        paging=True,
        commands="",
    ),
    Mutant(
        "what one acceptor has told is proposed again",
        {"Tellers": "AnyTeller"},
        "PageAsked",
        "ChosenForEver",
        max_slot=1,
        paging=True,
        commands="",
    ),
)


@pytest.mark.parametrize(
    "mutant",
    [
        pytest.param(MUTANTS[0], marks=pytest.mark.slow),
        *(pytest.param(mutant, marks=pytest.mark.prove) for mutant in MUTANTS[1:]),
    ],
    ids=lambda mutant: mutant.name,
)
def test_tlc_finds_a_bug_that_is_injected_into_the_model(mutant: Mutant) -> None:
    verdict = check("Mistakes", _config(mutant), timeout_seconds=200)
    assert verdict.violated == mutant.violated, verdict.output[-3000:]


def _config(mutant: Mutant) -> str:
    overrides = "\n".join(f"    {right} <- {wrong}" for right, wrong in mutant.overrides.items())
    return _CONFIG.format(
        prepare_count=2,
        accept_count=mutant.accept_count,
        commands=mutant.commands,
        first_owner=mutant.first_owner,
        max_round=mutant.max_round,
        max_slot=mutant.max_slot,
        paging="TRUE" if mutant.paging else "FALSE",
        start=mutant.start,
        overrides=overrides,
        properties=mutant.properties,
    )
