"""CI does not run the long verification, but notices if one of its commands or tests no longer resolves."""

import inspect
import logging
import runpy
import subprocess
import sys
from pathlib import Path
from unittest.mock import patch

import click
import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from tests.verification.prove.engines import ENGINES

ROOT = Path(__file__).resolve().parents[3]


def work_of_module(module, arguments):
    """Run an engine's module up to the point where its work would begin, and return that work."""
    work = []

    def note_parts(parts, _):
        work.extend(inspect.signature(part.func).bind(*part.args, **part.keywords) for part in parts)
        yield from ()

    def note_tests(options, plugins):
        work.append(options)
        return pytest.ExitCode.OK

    with (
        patch("sys.argv", [module, *arguments]),
        patch("tests.helpers.parts.side_by_side", note_parts),
        patch("pytest.main", note_tests),
        patch("tests.helpers.needs.is_there", return_value=True),
        # The engines assume that the process is their own.
        patch.dict("os.environ"),
        patch("multiprocessing.set_start_method"),
        patch.object(logging.getLogger(), "addHandler"),
        pytest.raises(SystemExit) as ended,
    ):
        runpy.run_module(module, run_name="__main__")
    assert not ended.value.code
    return work


def work_of_simulator(arguments):
    """Parse a command line of `redpaxos sim run`, and return the calls that it would make."""
    command = cli.get_command(click.Context(cli), "sim").commands["run"]
    with patch.object(command, "callback", return_value=None) as callback:
        result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 0, result.output
    return callback.call_args_list


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.* found in sys.modules after import of package")
@pytest.mark.parametrize("engine", ENGINES, ids=lambda engine: engine.name)
def test_the_command_of_an_engine_is_accepted_and_finds_work(engine, tmp_path):
    command = engine.command(engine.count, tmp_path, 1)
    module, *arguments = command[command.index("-m") + 1 :]
    assert work_of_simulator(arguments) if module == "redpaxos" else work_of_module(module, arguments)


@pytest.mark.slow
def test_the_tests_marked_prove_are_collected_and_their_fixtures_exist():
    """Unlike --collect-only, --setup-plan also resolves the fixtures. It runs none of them."""
    command = [sys.executable, "-m", "pytest", "--quiet", "--setup-plan", "-m", "prove", "-p", "no:cacheprovider"]
    # Collecting all other files too would take much longer.
    files = [path for path in (ROOT / "tests").rglob("test_*.py") if b"mark.prove" in path.read_bytes()]
    done = subprocess.run([*command, *files], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == pytest.ExitCode.OK, done.stdout + done.stderr
