"""Parts run in parallel, each only once across interruptions, and failed parts run again."""

import os
import shlex
import subprocess
import sys
import threading
from functools import partial
from pathlib import Path

import pytest

from redpaxos.simulation.runs.campaign import side_by_side
from tests.helpers.parts import REPEAT, Ended, Part, work_off


def note(name: str, directory: str, wrong_until: int = 0) -> Ended:
    """Record each run in a file, and fail the first `wrong_until` times."""
    marks = Path(directory, name)
    with marks.open("a") as file:
        file.write(".")
    return Ended(f"process {os.getpid()}", is_wrong=len(marks.read_text()) <= wrong_until)


def break_off() -> Ended:
    """End the work, as Ctrl-C does."""
    raise KeyboardInterrupt


def wait_for_ever(pipe: Path) -> None:
    """Say through a pipe that the part has begun, and remove the pipe when the part is broken off."""
    try:
        pipe.write_text("begun")
        threading.Event().wait()
    finally:
        pipe.unlink()


def test_a_stop_breaks_off_a_running_part_and_lets_it_clean_up(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    results = side_by_side([partial(wait_for_ever, pipe), pipe.read_text], jobs=2)
    assert next(results) == (1, "begun")
    results.close()
    assert not pipe.exists()


@pytest.mark.parametrize("in_turn", [True, False])
def test_what_ended_well_is_not_done_again_and_what_went_wrong_is(tmp_path: Path, in_turn: bool) -> None:
    """Each run starts its worker processes."""
    parts: dict[str, Part] = {
        "sound": partial(note, "sound", str(tmp_path)),
        "ill": partial(note, "ill", str(tmp_path), 1),
    }
    wrong = [work_off(parts, tmp_path / "kept.json", in_turn=in_turn) for _ in range(3)]
    assert wrong == [1, 0, 0]
    assert {name: len((tmp_path / name).read_text()) for name in parts} == {"sound": 1, "ill": 2}


def test_what_ended_before_the_work_was_stopped_is_not_done_again(tmp_path: Path) -> None:
    first, second = partial(note, "first", str(tmp_path)), partial(note, "second", str(tmp_path))
    with pytest.raises(SystemExit, match="130"):
        work_off({"first": first, "second": partial(break_off)}, tmp_path / "kept.json", in_turn=True)
    assert work_off({"first": first, "second": second}, tmp_path / "kept.json", in_turn=True) == 0
    assert [(tmp_path / name).read_text() for name in ("first", "second")] == [".", "."]


@pytest.mark.slow
def test_a_part_that_went_wrong_can_be_repeated_with_the_command_that_is_printed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    work_off({"ill": partial(note, "it's ill", str(tmp_path), 1)}, in_turn=True)
    (command,) = (line.removeprefix(REPEAT) for line in capsys.readouterr().out.splitlines() if line.startswith(REPEAT))
    _, *arguments = shlex.split(command)
    assert subprocess.run([sys.executable, *arguments], check=True, capture_output=True, text=True).stdout.startswith(
        "process "
    )
    assert (tmp_path / "it's ill").read_text() == ".."
