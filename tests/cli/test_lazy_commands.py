"""A process imports only its own command."""

import subprocess
import sys

from redpaxos.cli import cli


def test_every_command_is_found_under_its_name():
    assert [command.name for command in cli.commands.values()] == list(cli.commands)


def test_a_command_does_not_import_unrelated_ones():
    program = "import atexit, sys; from redpaxos.cli import main; atexit.register(lambda: print(*sys.modules)); main()"
    command = [sys.executable, "-c", program, "actor", "run", "--help"]
    modules = subprocess.check_output(command, text=True).splitlines()[-1].split()
    assert {name for name in modules if name.startswith("redpaxos.cli.commands.")} == {
        "redpaxos.cli.commands.actor",
        "redpaxos.cli.commands.node",
    }
