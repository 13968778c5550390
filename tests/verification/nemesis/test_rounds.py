"""The command plays rounds up to its count, and keeps the files of a round that found something."""

import tempfile

import pytest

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


def test_a_round_on_nodes_does_not_count_for_actors(tmp_path, monkeypatch):
    played = []

    def play_on(layout):
        return lambda *_: played.append(layout) or Round("toy", 0, 3)

    monkeypatch.setitem(ENGINES, "toy", Engine(play_on("nodes"), 1, "faults", play_on("actors")))
    for layout in ("nodes", "actors"):
        monkeypatch.setattr("sys.argv", ["nemesis", "--layout", layout, "toy", "1", str(tmp_path / "kept.json")])
        assert main() == 0
    assert played == ["nodes", "actors"]


def test_an_engine_for_nodes_refuses_actors(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["nemesis", "--layout", "actors", "positions"])
    with pytest.raises(SystemExit):
        main()
    assert "positions runs only on nodes" in capsys.readouterr().err
