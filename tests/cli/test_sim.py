"""`redpaxos sim`: its output and exit codes."""

import json
from pathlib import Path

import pytest

from tests.helpers.command_line import Redpaxos
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated


@pytest.fixture
def credulous_learners():
    """Make learners accept the vote of a single acceptor."""
    with mutated(BY_NAME["a learner believes one acceptor"]):
        yield


@pytest.mark.slow
def test_a_run_of_many_seeds_prints_the_faults_and_violations(redpaxos: Redpaxos) -> None:
    result = redpaxos("sim", "run", "--seed", "3", "--runs", "5")
    assert result.exit_code == 0, result.output
    assert "5 runs," in result.output
    assert "kinds of fault occurred" in result.output
    assert "0 violations" in result.output


@pytest.mark.slow
def test_the_results_of_a_run_can_be_printed_as_json(redpaxos: Redpaxos) -> None:
    result = redpaxos("sim", "run", "--seed", "3", "--runs", "2", "--jobs", "1", "-o", "json")
    assert result.exit_code == 0, result.output
    summary = json.loads(result.stdout)
    assert (summary["run_count"], summary["violations"]) == (2, {})
    assert summary["step_count"] > 0 < summary["chosen_count"]
    assert sum(summary["fired"].values()) > 0


def test_a_replay_prints_the_trace_and_the_sequence_diagram_of_a_seed(redpaxos: Redpaxos) -> None:
    result = redpaxos("sim", "replay", "--seed", "3", "--trace", "--ladder")
    assert result.exit_code == 0, result.output
    assert "nemesis        calm: the core is" in result.output
    assert "seed 3: no violation" in result.output


def test_a_seed_that_does_not_fail_cannot_be_shrunk(redpaxos: Redpaxos) -> None:
    result = redpaxos("sim", "shrink", "--seed", "3")
    assert result.exit_code == 0, result.output
    assert "no violation" in result.output


@pytest.mark.slow
@pytest.mark.usefixtures("credulous_learners")
def test_a_violation_is_printed_with_its_seed_and_is_exit_code_3(redpaxos: Redpaxos) -> None:
    # A worker is not a fork of this process, so it would not have the mutant.
    result = redpaxos("sim", "run", "--seed", "2", "--runs", "3", "--jobs", "1")
    assert result.exit_code == 3, result.output
    assert "seed 2: " in result.output


@pytest.mark.usefixtures("credulous_learners")
@pytest.mark.slow
def test_a_failing_seed_shrinks_to_a_sequence_diagram_that_can_be_replayed(redpaxos: Redpaxos, tmp_path: Path) -> None:
    plan, page = str(tmp_path / "plan.json"), tmp_path / "page.html"
    result = redpaxos("sim", "shrink", "--seed", "2", "--budget", "30", "--save", plan, "--page", str(page))
    assert result.exit_code == 3, result.output
    assert "Accept " in result.output
    assert page.read_text().startswith("<!doctype html>")
    again = redpaxos("sim", "replay", "--plan", plan, "--ladder")
    assert again.exit_code == 3, again.output
    assert again.stdout.startswith(result.stdout.rstrip())


def test_a_page_shows_the_results_that_clients_got(redpaxos: Redpaxos, tmp_path: Path) -> None:
    page = tmp_path / "page.html"
    assert redpaxos("sim", "replay", "--seed", "3", "--page", str(page)).exit_code == 0
    assert "What the clients were told fits one order" in page.read_text()


def test_a_plan_and_a_seed_exclude_each_other(redpaxos: Redpaxos, tmp_path: Path) -> None:
    (tmp_path / "plan.json").write_text("{}")
    result = redpaxos("sim", "replay", "--plan", str(tmp_path / "plan.json"), "--seed", "3")
    assert result.exit_code == 2, result.output
    assert "omit --seed" in result.stderr


@pytest.mark.slow
def test_files_that_cannot_be_used_are_named_in_one_line(redpaxos: Redpaxos, tmp_path: Path) -> None:
    (tmp_path / "none.json").write_text("{}")
    for option, path in (("--page", tmp_path / "none" / "page.html"), ("--plan", tmp_path / "none.json")):
        result = redpaxos("sim", "replay", option, str(path))
        assert result.exit_code == 2, result.output
        assert str(path) in result.stderr
        assert len(result.stderr.splitlines()) == 1


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"nodes": [{"name": "n1", "release": 9}]}, "release"),
        ({"limits": [["redpaxos.moved", "_FRAME_BYTES", 1]]}, "no limit redpaxos.moved._FRAME_BYTES"),
        ({"limits": [["redpaxos.protocol.quorum", "_RENAMED", 1]]}, "no limit redpaxos.protocol.quorum._RENAMED"),
    ],
)
def test_a_plan_that_this_version_cannot_run_is_a_usage_error(redpaxos, tmp_path, fields, named):
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"seed": 0, "nodes": [{"name": "n1"}], "members": ["n1"]} | fields))
    result = redpaxos("sim", "replay", "--plan", str(plan))
    assert result.exit_code == 2, result.output
    assert named in result.stderr


@pytest.mark.slow
def test_a_run_continues_from_its_file(redpaxos: Redpaxos, tmp_path: Path) -> None:
    kept = str(tmp_path / "runs.json")
    assert (
        redpaxos("sim", "run", "--scheduler", "rounds", "--runs", "2", "--jobs", "1", "--resume", kept).exit_code == 0
    )
    again = redpaxos("sim", "run", "--resume", kept)
    assert again.exit_code == 0, again.output
    assert "2 runs," in again.output
    more = redpaxos("sim", "run", "--runs", "3", "--jobs", "1", "--resume", kept)
    assert "3 runs," in more.output, "the user can ask for more runs than at first"
    (tmp_path / "other.json").write_text("[]")
    assert redpaxos("sim", "run", "--resume", str(tmp_path / "other.json")).exit_code == 2


@pytest.mark.slow
def test_there_is_no_progress_bar_without_a_terminal(redpaxos: Redpaxos) -> None:
    assert redpaxos("sim", "run", "--runs", "1", "--jobs", "1").stderr == ""
