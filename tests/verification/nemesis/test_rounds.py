"""The command plays rounds up to its count, and keeps the files of a round that found something."""

import tempfile

from tests.verification.nemesis.__main__ import main
from tests.verification.nemesis.arena import Round
from tests.verification.nemesis.engines import ENGINES, Engine


def test_a_round_that_finds_something_fails_the_command_and_keeps_its_files(tmp_path, monkeypatch, capsys):
    played = []

    def play(number, seed, directory, count):
        played.append((number, seed, count))
        assert number != 1, "a write is lost"
        return Round("toy", seed, 3)

    monkeypatch.setitem(ENGINES, "toy", Engine(play, 2, "faults"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr("sys.argv", ["nemesis", "toy", "5", str(tmp_path / "kept.json"), "10"])

    assert main() == 1
    assert played == [(0, 10, 2), (1, 11, 2), (2, 12, 1)]
    (kept,) = tmp_path.glob("nemesis-*")
    assert f"everything is kept in {kept}" in capsys.readouterr().out
