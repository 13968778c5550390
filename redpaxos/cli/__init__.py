"""The command line: `redpaxos COMMAND`.

The exit code tells scripts what became of a request. A failure prints one line to standard error.
Commands import slow modules where they use them, so that `--help` and usage errors are quick.

    commands/          the commands
    options            options that several commands share, and other words for commands, such as `kv set`
    repeated           warns when a repeated option drops a value
    input              values from an argument or from standard input
    output             results as text or as JSON; escapes what would control the terminal
    exit_codes         from an exception to an exit code and a one-line message
    demo/              shows how three nodes survive the loss of their leader
    terminal           the screen of `status --watch`
    logs               log lines as text or JSON, with bursts folded into one
    slot_printer       the output of `log slots`
    trace_printer      the output of `trace`
    output_thread      writes the output of `node run` and `lock run`, so that nothing waits for its reader
    child_process      runs the command of `lock run`, forwards signals to it, and stops it
    child_environment  tells that command how to reach the cluster
    watchdog           notices when that command hangs
"""

import click

from redpaxos.cli.commands.backup import backup, restore
from redpaxos.cli.commands.decree import decree
from redpaxos.cli.commands.elect import elect
from redpaxos.cli.commands.gateway import gateway, port
from redpaxos.cli.commands.health import doctor, health, report
from redpaxos.cli.commands.kv import kv
from redpaxos.cli.commands.lock import lock
from redpaxos.cli.commands.log import log
from redpaxos.cli.commands.member import lead, member
from redpaxos.cli.commands.node import node
from redpaxos.cli.commands.propose import decide, propose
from redpaxos.cli.commands.quota import quota
from redpaxos.cli.commands.show import demo as demo_command  # `demo` is the folder.
from redpaxos.cli.commands.show import trace
from redpaxos.cli.commands.sim import sim
from redpaxos.cli.commands.status import status
from redpaxos.cli.exit_codes import OneLineGroup, open_closed_streams
from redpaxos.version import __version__

_EPILOG = """
\b
Exit codes:
  0  done
  1  a node stopped because it could not continue safely
  2  usage error: wrong option, argument or configuration file
  3  definite no: rejected or undecided; decide --mine: another value won;
     kv: no such key, or a comparison failed
  4  not done: no quorum, no answer or no Redis; lock run: the lock is taken
  5  outcome unknown: repeat the request with the same --id; kv: read the key,
     then write with cas; lock run: the lock was lost while the command ran,
     or the command hung
 74  the output could not be written; the request may have been done
130  interrupted by Ctrl-C
141  the program that read the output has ended

Options can also come from the environment variables that the help of each command names, or from a TOML file
(--config). The command line overrides the environment, and the environment overrides the file.
"""


@click.group(
    cls=OneLineGroup,
    epilog=_EPILOG,
    context_settings={
        "help_option_names": ["-h", "--help"],
        "auto_envvar_prefix": "REDPAXOS",
        "max_content_width": 100,
    },
)
@click.version_option(__version__, message="%(prog)s %(version)s")
def cli() -> None:
    """Paxos for the Redis you already run.

    Redis only carries messages. The nodes keep the data on their own disks, and agree on a log of values, on decrees
    (names whose value is decided once), on a key-value store and on locks. New here? `redpaxos demo` shows three nodes
    that agree, lose their leader and continue.
    """


_SERVERS = (node, gateway, port)
_FOR_OPERATORS = (doctor, status, health, report, member, lead, quota, backup, restore, sim)
for command in (demo_command, *_SERVERS, propose, decide, decree, kv, lock, elect, log, trace, *_FOR_OPERATORS):
    cli.add_command(command)


def main() -> None:
    """Run the program `redpaxos`."""
    open_closed_streams()
    cli(prog_name="redpaxos")
