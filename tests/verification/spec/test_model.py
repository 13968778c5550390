"""TLC checks the Paxos safety properties in every state of small cases of docs/spec/RedPaxos.tla."""

from collections.abc import Callable

import pytest

from tests.verification.spec.tlc import SPEC, check

pytestmark = [pytest.mark.needs("java"), pytest.mark.prove, pytest.mark.timeout(600)]

_MODULES = {
    "Decree": "RedPaxos",
    "FirstBallots": "RedPaxos",
    "Log": "RedPaxos",
    "FreshReads": "FreshReads",
    "Lineage": "Lineage",
} | dict.fromkeys(("Members", "SameName", "Removals"), "Members")
_DISTINCT_COUNTS = {
    "Decree": 43_750,
    "FirstBallots": 47_102,
    "Log": 35_912,
    "FreshReads": 9_624,
    "Lineage": 16_649,
    "Members": 56_197,
    "SameName": 20_609,
    "Removals": 15_616,
}


@pytest.mark.parametrize("name", _DISTINCT_COUNTS)
def test_the_safety_properties_hold_in_every_state_of_the_model(
    name: str, record_property: Callable[[str, object], None]
) -> None:
    verdict = check(_MODULES[name], (SPEC / f"{name}.cfg").read_text(encoding="utf-8"), timeout_seconds=500)
    record_property("distinct_states", verdict.distinct_count)
    assert verdict.violated == "", verdict.output[-3000:]
    assert (verdict.distinct_count, verdict.left_count) == (_DISTINCT_COUNTS[name], 0)


@pytest.mark.parametrize(
    "override",
    ["EndSlot <- ExecutedEnd", "MayConfirm <- ConfirmsAnything", "Counts <- AnyRoundCounts"],
)
def test_tlc_finds_a_bug_in_linearizable_reads(override: str) -> None:
    config = (
        (SPEC / "FreshReads.cfg").read_text(encoding="utf-8").replace("MaxReads = 1", f"MaxReads = 2\n    {override}")
    )
    assert check("FreshReads", config).violated == "ReadsAreFresh"


@pytest.mark.parametrize(
    "override",
    [
        "Needed <- FewerTell",
        "PromiseTold <- PromisesForgotten",
        "VoteTold <- VotesForgotten",
        "Hears <- HearsAnybody",
        "HearsOf <- NoMatterWhen",
    ],
)
def test_tlc_finds_a_bug_in_membership_changes(override: str) -> None:
    config = (
        (SPEC / "Members.cfg").read_text(encoding="utf-8").replace("MaxBallot = 2", f"MaxBallot = 2\n    {override}")
    )
    assert check("Members", config).violated == "ChosenForEver"


@pytest.mark.parametrize(
    ("case", "override", "violated"),
    [
        ("Removals", "MayChange <- NoRefreshAwaited", "ChosenForEver"),
        ("Removals", "Needed <- AsFewAfterRemoval", "ChosenForEver"),
        ("Removals", "PromiseTold <- PromisesForgotten", "ChosenForEver"),
        ("Removals", "VoteTold <- VotesForgotten", "ChosenForEver"),
        ("SameName", "HasSeat <- SeatByName", "ChosenForEver"),
        ("SameName", "IsTooLow <- NoneTooLow", "OneValuePerBallot"),
    ],
)
def test_tlc_finds_a_bug_in_member_removal_and_rejoining(case: str, override: str, violated: str) -> None:
    config = (
        (SPEC / f"{case}.cfg").read_text(encoding="utf-8").replace("MaxBallot = 2", f"MaxBallot = 2\n    {override}")
    )
    assert check("Members", config).violated == violated


@pytest.mark.parametrize(
    ("override", "violated"),
    [
        ("Contains <- ByCount", "AgreementIfWitnessed"),
        ("Contains <- ByNonce", "AgreementIfWitnessed"),
        ("PassedOn <- NothingPassedOn", "AgreementIfWitnessed"),
        ("Announced <- Unsynced", "OnlyCopiesStop"),
    ],
)
def test_tlc_finds_a_bug_in_stale_store_detection(override: str, violated: str) -> None:
    config = (
        (SPEC / "Lineage.cfg").read_text(encoding="utf-8").replace("MaxBallot = 2", f"MaxBallot = 2\n    {override}")
    )
    assert check("Lineage", config).violated == violated
