"""`redpaxos node run`: run one node in the foreground, until a signal stops it or it cannot continue safely."""

import gc
import logging
import os
import signal
import sys
import threading
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from redpaxos.cli.child_process import foreground_group
from redpaxos.cli.exit_codes import ExitCode, say
from redpaxos.cli.options import (
    Cluster,
    FilePath,
    env_option,
    log_level_option,
    output_option,
    settings_of,
    unused_option,
    with_cluster,
)
from redpaxos.cli.output import print_json
from redpaxos.cli.output_thread import write_in_background
from redpaxos.cli.repeated import JOINED, CheckedCommand, split_names
from redpaxos.cli.signals import available_signals

if TYPE_CHECKING:
    from redpaxos.node import Node
    from redpaxos.paxos.context import Machines

_log = logging.getLogger("redpaxos")

_STOP_SIGNALS = available_signals("SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP")
# Other programs reopen their files on these signals, which a node never needs to do.
_OTHER_SIGNALS = available_signals("SIGUSR1", "SIGUSR2")
# How often to check whether the starting node is up.
_POLL_SECONDS = 0.05
# The main thread's longest wait. It is short because Python handles a signal only after the wait if the signal arrives
# just before it, or on another thread.
_SIGNAL_SECONDS = 0.5


class _CommaList(click.types.StringParamType):
    """The comma-separated value of --members, --roles or --machines. An environment variable is not split at spaces."""

    def split_envvar_value(self, rv: str) -> list[str]:
        return [rv]


def imported_machines(
    context: click.Context, parameter: click.Parameter, texts: tuple[str, ...], *, may_be_missing: bool = False
) -> "Machines":
    """Import the state machines listed in the --machines options, such as `votes=tally:Votes,…`.

    Their modules may be on the Python path or in the current directory. If a name is repeated, the last one wins.
    """
    if context.resilient_parsing or not "".join(texts).strip():  # Shell completion must not run user code.
        return ()
    from redpaxos.node.options import load_machines
    from redpaxos.paxos.errors import ConfigurationError

    sys.path.append(os.getcwd())
    machines: Machines = ()
    for text in texts:
        try:
            later = load_machines(text, may_be_missing=may_be_missing)
        except ConfigurationError as error:
            raise click.BadParameter(str(error), context, parameter) from error
        for name, make in machines:
            if dict(later).get(name, make) != make:
                say(f"warning: --machines names {name} more than once; only the last is used")
        kept = [(name, make) for name, make in machines if name not in dict(later)]
        machines = (*kept, *later)
    return machines


@click.group()
def node() -> None:
    """Run a cluster node: proposer, acceptor and learner."""


@node.command(cls=CheckedCommand)
@click.argument("node_name", envvar="REDPAXOS_NAME", metavar="NAME")
@env_option(
    "--members",
    type=_CommaList(),
    multiple=True,
    required=True,
    callback=split_names,
    metavar="NAMES",
    help="Voting members, such as n1,n2,n3. Must match on every node. May be repeated.",
)
@env_option(
    "--roles",
    type=_CommaList(),
    multiple=True,
    default=["acceptor,proposer,learner"],
    callback=split_names,
    metavar="ROLES",
    help="Comma-separated Paxos roles of this node. May be repeated.",
)
@env_option(
    "--data-dir",
    type=FilePath(),
    metavar="DIR",
    help="Data directory, on a disk that no other node uses. A copy is not a backup: use `redpaxos backup`.  [default:"
    " ./redpaxos-data/NAME]",
)
@env_option(
    "--storage",
    type=click.Choice(["journal", "sqlite"]),
    default="journal",
    help="Storage engine: SQLite behind a journal (faster), or SQLite alone. Existing data is converted at startup.",
)
@env_option(
    "--machines",
    type=_CommaList(),
    multiple=True,
    callback=partial(imported_machines, may_be_missing=True),
    metavar="NAME=MODULE:CLASS,…",
    help="Custom state machines to run alongside the key-value store. Must match on every node.",
)
@env_option(
    "--priority",
    type=click.IntRange(0, 999),
    default=1,
    help="Election priority. The available node with the highest priority leads; a node with 0 never leads.",
)
@env_option(
    "--replaces",
    default="",
    metavar="MEMBER",
    help="Replace this member, whose disk is lost. May be this node's own name.",
)
@env_option("--joins", is_flag=True, help="Join a running cluster as an additional member.")
@env_option(
    "--waits",
    is_flag=True,
    help="If the data directory is empty, wait for `redpaxos member add` or `redpaxos member replace`.",
)
@env_option(
    "--rejoins",
    is_flag=True,
    help="If the data directory is empty, replace the member with this node's name, whose disk is lost.",
)
@env_option(
    "--http",
    default="",
    metavar="HOST:PORT",
    help="Serve a status page, /metrics, /live and /ready (read-only, no authentication).",
)
@env_option(
    "--log-format",
    type=click.Choice(["text", "json"]),
    default="text",
    help="Log format; json writes one object per line.",
)
@log_level_option()
@with_cluster
@unused_option(
    "--timeout",
    "unused_timeout",
    envvar="REDPAXOS_TIMEOUT",
    metavar="DURATION",
    reason="a node waits for Redis until it is stopped",
)
@output_option
@click.pass_context
def run(
    context: click.Context,
    /,
    *,
    node_name: str,
    data_dir: str | None,
    log_format: str,
    log_level: str,
    cluster: Cluster,
    as_json: bool,
    **options: Any,
) -> int:
    """Run the node NAME until SIGTERM or Ctrl-C.

    \b
    Example, three nodes using Redis at localhost:6379:
      export REDPAXOS_CLUSTER=demo
      redpaxos node run n1 --members n1,n2,n3 &
      redpaxos node run n2 --members n1,n2,n3 &
      redpaxos node run n3 --members n1,n2,n3 &
      redpaxos propose hello --timeout 30s

    NAME can also come from REDPAXOS_NAME, or from `name` in the configuration file. A node that has lost its disk needs
    --waits, --rejoins or --replaces.

    Prints one line when the node is up, and logs state changes to standard error. Shutdown takes about a second; a
    leader transfers leadership first. Exits with 1 if the node cannot continue safely.
    """
    from redpaxos.cli.logs import FoldingHandler, JsonLines, start_logging
    from redpaxos.errors import NodeFailedError
    from redpaxos.node.incarnation import STOPS
    from redpaxos.node.retries import is_fault_of_host
    from redpaxos.paxos.errors import ConfigurationError

    write_in_background()  # A stalled log reader must not prevent the node from voting.
    handler = FoldingHandler(sys.stderr, JsonLines(node_name, cluster.name) if log_format == "json" else None)
    # The handler collapses bursts of similar lines into a count, which it must print before the command exits.
    context.call_on_close(handler.end_bursts)
    start_logging(handler, log_level)
    logging.getLogger("pykka").addFilter(_is_unexplained)
    if log_format != "json":
        # STOPS logs why the node failed, which the command's last line already reports.
        handler.addFilter(lambda record: record.msg != STOPS)
    options |= {
        "name": node_name,
        "cluster": cluster.name,
        "cluster_id": cluster.id,
        "redis": cluster.servers,
        "secret": cluster.secret,
        "second_secret": cluster.second_secret,
        "settings": settings_of(context),
    }
    if data_dir is not None:
        options["data_dir"] = data_dir
    try:
        running = _started(options, context.meta.get(JOINED, {}))
        _run_to_end(running, as_json=as_json or log_format == "json")
    except ConfigurationError as error:
        # A disk that fails or is full when the node opens its directory is not a usage error.
        if is_fault_of_host(error):
            raise NodeFailedError(str(error)) from error
        raise
    _log.info("node %s has stopped", node_name, extra={"event": "stopped"})
    return ExitCode.DONE


def _started(options: dict[str, Any], joined: dict[str, tuple[str, ...]]) -> "Node":
    """Start a node.

    If its stores do not match the last --members flag, retry with `joined`, which combines the lists of all repeated
    flags. Release 0.6 combined repeated flags in this way, so stores that it created have the combined list.
    """
    from redpaxos.actors.storage.base import OptionMismatchError
    from redpaxos.node.options import make_node

    running = make_node(options)
    _handle_signals(running)
    try:
        running.start()
    except OptionMismatchError:
        if "members" not in joined:
            raise
        _log.warning("the data directory does not match the last --members, so all --members flags are joined")
        return _started(options | joined, {})
    return running


def _run_to_end(running: "Node", *, as_json: bool) -> None:
    """Wait until the node stops. If it fails, raise the cause."""
    from redpaxos.errors import NodeFailedError

    try:
        _await_end(running, as_json=as_json)
    except NodeFailedError as error:
        # Raise the cause itself, because it determines the exit code: a rejected membership change is a definite no.
        raise running.failure or error from None


def _await_end(running: "Node", *, as_json: bool) -> None:
    """Print a line when the node is up, and wait until it stops. Raises NodeFailedError if it fails."""
    config = running.config
    while not running.is_ready:
        if running.wait(_POLL_SECONDS):
            return  # The node was stopped before it was up.
    if as_json:
        print_json({"node": config.name, "cluster": config.cluster, "event": "up"})
    else:
        click.echo(f"node {config.name} of cluster {config.cluster} is up")
    _tune_interpreter()
    # A node restarts its actors when the membership changes. Each start is a new incarnation.
    count = running.incarnation_count
    while not running.wait(_SIGNAL_SECONDS):
        former_count = count
        count = running.incarnation_count
        if count != former_count:
            # gc.freeze() hid the previous incarnation's objects from the collector, so they would never be freed.
            gc.unfreeze()
            gc.collect()
            gc.freeze()


def _tune_interpreter() -> None:
    """Make garbage collection less frequent, and thread switches more frequent."""
    # A node creates few reference cycles, and the cost of searching for them grows with the heap.
    gc.freeze()  # Exclude all existing objects from garbage collection.
    gc.set_threshold(100_000, 50, 100)  # One per generation. Python 3.11 defaults to 700, 10 and 10.
    # By default, an acceptor would wait 5 ms at each step of a vote while the node's learner is executing.
    sys.setswitchinterval(0.0002)


def _is_unexplained(record: logging.LogRecord) -> bool:
    """Return whether to log this Pykka record.

    Redis, store and state errors are filtered out, because the node's last line explains them.
    """
    from redpaxos.actors.storage.base import StorageError
    from redpaxos.paxos.errors import (
        ConflictingStoresError,
        LogDiffersError,
        MissingMachineError,
        StaleStoreError,
        StateDiffersError,
    )
    from redpaxos.paxos.membership.peers import PeerStoreMismatchError
    from redpaxos.transport.base import TransportError

    explained = (
        TransportError
        | StorageError
        | PeerStoreMismatchError
        | StaleStoreError
        | ConflictingStoresError
        | StateDiffersError
        | LogDiffersError
        | MissingMachineError
    )
    return not (record.exc_info and isinstance(record.exc_info[1], explained))


def _handle_signals(running: "Node") -> None:
    """Shut the node down gracefully on a stop signal, and ignore signals that are meant for other programs.

    Without a terminal, SIGHUP is ignored too, because log rotation often sends it.
    """

    def leave(number: int) -> None:
        _log.info(
            "node %s is stopping: received %s",
            running.config.name,
            signal.Signals(number).name,
            extra={"event": "stopping"},
        )
        running.leave()

    def leave_on_new_thread(number: int, frame: object) -> None:
        # Use a new thread, because the interrupted thread may hold a lock that the shutdown needs.
        threading.Thread(target=leave, args=(number,), name="redpaxos-stop").start()

    has_terminal = foreground_group() is not None
    ignored = _OTHER_SIGNALS if has_terminal else (*_OTHER_SIGNALS, signal.SIGHUP)
    for number in ignored:
        if signal.getsignal(number) == signal.SIG_DFL:  # Keep any handler that is already installed.
            signal.signal(number, signal.SIG_IGN)
    for number in _STOP_SIGNALS:
        # If SIGHUP is ignored, above or by nohup, keep it ignored. Under nohup the node outlives its terminal.
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, leave_on_new_thread)
