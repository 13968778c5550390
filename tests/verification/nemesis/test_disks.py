"""Disk faults at each system call of a node's run and in running clusters, and a self-test of the checker."""

from pathlib import Path

import pytest

from tests.verification.nemesis.disk_faults import ERRORS, FAILURES, Position, forgotten, strike, syncs_of_directory
from tests.verification.nemesis.engines import STORAGES, each_position_round, positions_round
from tests.verification.nemesis.life import run_and_report
from tests.verification.nemesis.node_disks import failing_disk_round, full_disk_round

pytestmark = [pytest.mark.processes, pytest.mark.needs("strace"), pytest.mark.timeout(240)]


@pytest.mark.prove
@pytest.mark.parametrize("number", [0, 1], ids=STORAGES)
def test_a_disk_fault_at_any_call_stops_the_node_with_a_reason_and_loses_nothing_announced(
    tmp_path: Path, number: int
) -> None:
    """This takes some seconds, because each failure needs a process of its own under strace."""
    done = positions_round(number, seed=1, directory=tmp_path, count=5)
    assert len(done.faults) == 5
    assert {fault.kind.split()[0] for fault in done.faults} == set(ERRORS)
    assert len({fault.kind.split()[2] for fault in done.faults}) == 5


def test_each_position_is_tried_with_each_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two rounds of one call: the first two of a run, none left out and none twice, on both kinds of store."""
    lives = {"journal": [("write", 1), ("fsync", 1), ("write", 2)], "sqlite": [("fsync", 1), ("fsync", 2)]}
    monkeypatch.setattr("tests.verification.nemesis.engines.calls_of_life", lambda storage, directory: lives[storage])
    monkeypatch.setattr(
        "tests.verification.nemesis.engines.strike_in_new_directory", lambda position, storage, directory: "stopped"
    )
    monkeypatch.setattr("tests.verification.nemesis.engines._CALLS_A_ROUND", 1)
    rounds = [each_position_round(number, seed=0, directory=tmp_path / str(number), count=1) for number in range(2)]
    struck = [(fault.target, fault.kind) for done in rounds for fault in done.faults]
    wanted = [
        (storage, f"{error} at {call} {number}")
        for storage in STORAGES
        for call, number in lives[storage][:2]
        for error in FAILURES
    ]
    assert sorted(struck) == sorted(wanted)


@pytest.mark.slow
@pytest.mark.parametrize("error", ["EIO", "ENOSPC"])
def test_a_store_whose_creation_a_disk_fault_interrupted_is_created_again(tmp_path: Path, error: str) -> None:
    """The third write to the new file is SQLite's checkpoint at close, whose failure SQLite does not report."""
    assert "acceptor.sqlite3 " in strike(
        Position("pwrite64", 3, error), "journal", tmp_path, file="acceptor.sqlite3-new"
    )


@pytest.fixture(scope="module")
def failing_syncs(tmp_path_factory: pytest.TempPathFactory) -> list[Position]:
    return syncs_of_directory("journal", tmp_path_factory.mktemp("life"))


@pytest.mark.parametrize("number", [1, 5, 9])
@pytest.mark.slow
def test_a_directory_that_cannot_be_synced_stops_the_node(
    tmp_path: Path, failing_syncs: list[Position], number: int
) -> None:
    """SQLite syncs it too where it makes its log, and says nothing where that fails, so the store does it again."""
    assert "n1" in strike(failing_syncs[number - 1], "journal", tmp_path, file=".")


@pytest.mark.parametrize(
    "claim",
    [
        {"said": "promise", "group": "log", "ballot": [9, "n1"]},
        {"said": "vote", "group": "log", "ballot": [1, "n1"], "slots": [0, 10_000]},
        {"said": "vote", "group": "decree:never", "ballot": [1, "n1"], "slots": [0, 0]},
        {"said": "chosen", "group": "log", "slot": 1, "revision": 2, "id": "v1", "value": "other", "ballot": [1, "n1"]},
    ],
)
@pytest.mark.slow
def test_an_announcement_that_is_missing_from_the_stores_is_detected(tmp_path: Path, claim: dict[str, object]) -> None:
    said: list[dict[str, object]] = []
    run_and_report(tmp_path / "n1", "journal", said.append)
    assert list(forgotten(said, "journal", tmp_path)) == []
    (complaint,) = forgotten([*said, claim], "journal", tmp_path)
    assert "forgotten" in complaint


@pytest.mark.prove
@pytest.mark.server
def test_the_others_continue_when_a_disk_fails_and_its_node_returns_with_another(tmp_path: Path) -> None:
    """This takes some seconds, because it starts a cluster, and one node of it three times."""
    done = failing_disk_round(seed=1, count=1, directory=tmp_path)
    assert [fault.kind for fault in done.faults] == ["disk fails with EIO"]


@pytest.mark.prove
@pytest.mark.server
@pytest.mark.needs("root", "mount namespaces")
def test_a_node_whose_disk_is_full_rests_and_continues_when_there_is_space(tmp_path: Path) -> None:
    """This takes some seconds, because it starts a cluster."""
    assert len(full_disk_round(seed=1, directory=tmp_path).faults) == 1
