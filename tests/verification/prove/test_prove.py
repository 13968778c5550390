"""A shortened verification run: engines run, show progress, can be stopped and resumed, and log their output."""

import os
import shlex
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from tests.helpers.cluster import eventually
from tests.verification.mutations import ledger
from tests.verification.mutations.catalogue.all import BY_NAME, EQUIVALENT
from tests.verification.mutations.mutant import mutated
from tests.verification.prove import __main__ as prove
from tests.verification.prove import mutations
from tests.verification.prove.engines import ENGINES, FULL_COUNTS, LARGE_COUNTS, Engine
from tests.verification.prove.leaks import ALLOWED_GROWTH, judge
from tests.verification.prove.long_tests import select
from tests.verification.prove.search import look
from tests.verification.prove.standing import share

SEED = 1


def engine_of(program: str) -> Engine:
    """Return an engine that runs a few lines of Python."""
    return replace(ENGINES[0], command=lambda count, directory, seed: [sys.executable, "-u", "-c", program, str(seed)])


@pytest.mark.slow
def test_engines_run_up_to_a_share_of_their_count_and_not_again(tmp_path: Path) -> None:
    prove.write_proof(tmp_path, prove.Proof(SEED))
    asked = ["--large", "--scale", "0.0005", "--only", "frames", "--directory", str(tmp_path)]
    ran = CliRunner().invoke(prove.main, asked)
    assert ran.exit_code == 0, ran.output
    results = prove.read_proof(tmp_path).results
    assert {name: (ended.count, ended.code) for name, ended in results.items()} == {"frames": (5000, 0)}
    assert "seed 1, shots 0 to 4,999" in (tmp_path / "frames.log").read_text()
    again = CliRunner().invoke(prove.main, asked)
    assert again.output == f"1 of {len(ENGINES)} engines have run\n"


def test_each_full_or_large_count_is_that_of_an_engine_and_above_the_smaller_size() -> None:
    defaults = {engine.name: engine.count for engine in ENGINES}
    assert [name for name, count in FULL_COUNTS.items() if count <= defaults[name]] == []
    assert [name for name, count in LARGE_COUNTS.items() if count <= (defaults | FULL_COUNTS)[name]] == []


@pytest.mark.parametrize(("options", "count"), [([], 12), (["--full"], 1000), (["--large"], 1000)])
def test_an_option_selects_the_size(options, count, tmp_path, monkeypatch):
    monkeypatch.setattr(prove, "ENGINES", [replace(engine_of(""), count=12)])
    assert CliRunner().invoke(prove.main, [*options, "--directory", str(tmp_path)]).exit_code == 0
    assert prove.read_proof(tmp_path).results["long-tests"].count == count


def test_a_background_engine_runs_beside_the_others_and_no_failure_stops_the_run(tmp_path, monkeypatch):
    pipe = str(tmp_path / "pipe")
    os.mkfifo(pipe)
    programs = {"leaks": f"open({pipe!r}).read(); exit(3)", "kills": "exit(1)", "walk": f"open({pipe!r}, 'w')"}
    monkeypatch.setattr(prove, "ENGINES", [replace(engine_of(text), name=name) for name, text in programs.items()])
    assert CliRunner().invoke(prove.main, ["--directory", str(tmp_path)]).exit_code == 1
    codes = {name: ended.code for name, ended in prove.read_proof(tmp_path).results.items()}
    assert codes == {"leaks": 3, "kills": 1, "walk": 0}


def test_a_background_engine_is_stopped_cleanly_with_the_run(tmp_path):
    program = "import signal\ntry:\n print('begun')\n signal.pause()\nexcept KeyboardInterrupt:\n print('stopped')"
    log = tmp_path / f"{ENGINES[0].name}.log"
    with prove.in_background(engine_of(program), 1, tmp_path, SEED):
        eventually(lambda: log.exists() and log.read_text() == "begun\n")
    assert log.read_text() == "begun\nstopped\n"


def test_a_sample_of_the_long_tests_has_the_required_ones_and_depends_on_the_seed():
    required = "tests/compatibility/test_second_server.py::test"
    tests = [*map(str, range(100)), required]
    assert {required} == select(tests, 0, 1) < select(tests, 5, 1) < select(tests, 6, 1) != select(tests, 6, 2)
    assert select(tests, 1000, 1) == select(tests, None, 1) == set(tests)


def test_every_sample_has_the_tests_that_ci_defers():
    tests = [f"tests/simulation/test_full_disks.py::test_disks_fill_and_empty[{seed}]" for seed in (0, 30)]
    assert select(tests, 0, 1) == {tests[1]}


def test_each_run_has_its_own_seed_and_keeps_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(prove, "ENGINES", [engine_of("import sys; print(sys.argv[1])")])
    seeds = []
    for directory in ("one", "one", "other"):
        assert CliRunner().invoke(prove.main, ["--directory", str(tmp_path / directory)]).exit_code == 0
        (ended,) = prove.read_proof(tmp_path / directory).results.values()
        seeds.append(ended.last_line)
    assert seeds[0] == seeds[1] != seeds[2]


@pytest.mark.parametrize(
    ("program", "repeat"),
    [
        ("print('two values'); print('repeat it with: this'); print('repeat it with: that')", "this that"),
        ("print('two values')", f"{sys.executable} "),
    ],
    ids=["the engine says how", "the engine does it again"],
)
def test_findings_are_printed_with_the_commands_that_reproduce_them(
    program: str, repeat: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(prove, "ENGINES", [engine_of(f"{program}; raise SystemExit(1)")])
    ran = CliRunner().invoke(prove.main, ["--directory", str(tmp_path)])
    assert ran.exit_code == 1
    _, ended, *commands, _ = ran.output.splitlines()
    assert ended.endswith("two values")
    assert " ".join(command.removeprefix("  repeat it with: ") for command in commands).startswith(repeat)


@pytest.mark.slow
def test_a_long_test_that_passed_is_not_run_again_and_one_that_failed_is(tmp_path):
    """Takes seconds because it starts pytest twice."""
    (tmp_path / "test_two.py").write_text(
        "import pytest\n"
        "@pytest.mark.prove\ndef test_sound(): pass\n"
        "@pytest.mark.prove\ndef test_ill(): assert False\n"
        "def test_quick(): assert False\n"
    )
    long_tests = next(engine for engine in ENGINES if engine.name == "long-tests")
    alone = ["--config-file=pyproject.toml", f"--rootdir={tmp_path}", "-p", "no:cacheprovider", str(tmp_path)]
    engine = replace(long_tests, command=lambda *given: [*long_tests.command(*given), *alone])
    ended = [prove.run_engine(engine, 10, tmp_path, SEED) for _ in range(2)]
    assert [one.code for one in ended] == [1, 1]
    assert ["1 passed" in one.last_line for one in ended] == [True, False]
    assert all(one.repeat[0].endswith("--hypothesis-seed=1 test_two.py::test_ill") for one in ended)


def test_an_engine_reports_progress_while_it_runs(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "seen")

    def watch(said: str) -> None:
        if said == "1 of 4 done":
            (tmp_path / "seen").write_text("go on")

    program = f"print('1 of 4 done'); open({str(tmp_path / 'seen')!r}).read(); print('4 of 4 done')"
    assert prove.run_engine(engine_of(program), 4, tmp_path, SEED, watch).last_line == "4 of 4 done"


@pytest.mark.parametrize(
    ("said", "told"), [("1,200 of 4,800 states", "25%"), ("kills: 41 of 40; round 1 of 9", "100%"), ("ready", "")]
)
def test_progress_is_parsed_from_the_output(said: str, told: str) -> None:
    assert share(said) == told


def test_an_interrupt_stops_the_engine_cleanly(tmp_path: Path) -> None:
    def interrupt(said: str) -> None:
        if said == "begun":
            raise KeyboardInterrupt

    program = "import signal\ntry:\n print('begun')\n signal.pause()\nexcept KeyboardInterrupt:\n print('put away')"
    with pytest.raises(KeyboardInterrupt):
        prove.run_engine(engine_of(program), 1, tmp_path, SEED, interrupt)
    assert (tmp_path / f"{ENGINES[0].name}.log").read_text() == "begun\nput away\n"


def test_an_engine_does_not_run_twice_concurrently(tmp_path: Path) -> None:
    def run_another(said: str) -> None:
        prove.run_engine(engine_of(""), 1, tmp_path, SEED)

    with pytest.raises(click.ClickException, match="is still running"):
        prove.run_engine(engine_of("import signal; signal.pause()"), 1, tmp_path, SEED, run_another)


def test_a_counterexample_is_reported_with_a_readable_sequence_diagram() -> None:
    with mutated(BY_NAME["an acceptor keeps its promise in memory only"]):
        ended = look("a decree", 1_000)
    assert ended.is_wrong
    lines = ended.text.splitlines()
    assert len(lines) > 5
    assert lines[1].startswith("promise")
    assert "\\n" not in ended.text


@pytest.mark.slow
def test_a_mutant_that_no_engine_catches_any_more_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """Uses a harmless change as the mutant."""
    monkeypatch.setitem(BY_NAME, "harmless", EQUIVALENT[0])
    monkeypatch.setattr(mutations, "read", lambda: {"harmless": {"simulation": None}})
    assert mutations.find_again("harmless", 0.005).is_wrong


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("is_harmless", [False, True])
def test_an_entry_without_an_engine_is_replayed_by_its_own_test(monkeypatch, is_harmless):
    mutant = BY_NAME["a late bound on ids changes a finished restore"]
    monkeypatch.setitem(BY_NAME, "tried", replace(EQUIVALENT[0], test=mutant.test) if is_harmless else mutant)
    monkeypatch.setattr(mutations, "read", lambda: {"tried": {ledger.OWN_TEST: None}})
    assert mutations.find_again("tried", 0).is_wrong == is_harmless


@pytest.mark.slow
def test_a_new_seed_is_recorded_on_request_by_the_printed_command(tmp_path, monkeypatch, capsys):
    name = "an acceptor keeps its promise in memory only"
    monkeypatch.setattr(ledger, "LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr("tests.helpers.parts.core_count", lambda: 1)
    monkeypatch.setattr("multiprocessing.set_start_method", lambda *_, force: None)
    ledger.write({name: {"search": None}})

    def run(*arguments):
        monkeypatch.setattr(sys, "argv", ["mutations", *arguments])
        assert mutations.main() == 0
        return capsys.readouterr().out

    advice = run("1", str(tmp_path / "first.json"))
    assert ledger.read() == {name: {"search": None}}
    run(*shlex.split(advice.partition(mutations.__name__)[2]))
    assert ledger.read() == {name: {"search": [0, 0]}}
    assert run("1", str(tmp_path / "second.json")).endswith("0 have a new seed\n")


@pytest.mark.parametrize("what", ALLOWED_GROWTH)
def test_a_process_that_keeps_growing_is_reported_but_one_that_warms_up_is_not(what: str) -> None:
    """Each round leaks two kB, or one unit of any other resource."""
    step = 2 if what == "kB" else 1
    growing = [step * number for number in range(3600)]
    assert judge({what: growing}).is_wrong
    assert not judge({what: [min(value, growing[900]) for value in growing]}).is_wrong
