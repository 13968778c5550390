"""The command line: `python -m benchmarks --help`."""

import os
import sys
import tempfile
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import click
from rich.console import Console

from benchmarks.bench import DEFAULT, QUICK, run_bench
from benchmarks.calls import CALLS, CLIENTS, arrivals, rates
from benchmarks.conditions import gather, note
from benchmarks.documents import SMALLEST_BYTES
from benchmarks.events.comparison import compare_event_stores
from benchmarks.failover import HOW, Plan, measure_failover
from benchmarks.jobs.comparison import compare_jobs
from benchmarks.jobs.footprint import compare_footprints
from benchmarks.jobs.publishers import compare_publishers
from benchmarks.peers.comparison import compare_peers
from benchmarks.report import print_run, write_json
from benchmarks.sharing import compare_sharing
from benchmarks.systems.processes import THIS_CHECKOUT, Checkout, ProcessError
from benchmarks.task_queues import compare_faults, compare_speeds
from benchmarks.transports import compare_transports
from tests.helpers.cluster import ACTORS, LAYOUTS

_RESULTS = Path(__file__).parent / "results" / "bench.json"


def _count_option(name: str, default: int, text: str) -> Callable[[Any], Any]:
    return click.option(name, default=default, show_default=True, type=click.IntRange(1), help=text)


def _rounds_option(default: int) -> Callable[[Any], Any]:
    return _count_option("--rounds", default, "How often each system is measured.")


def _seconds_option(default: float) -> Callable[[Any], Any]:
    return click.option(
        "--seconds", default=default, show_default=True, type=click.FloatRange(0.1), help="For each load and round."
    )


def _choices_option(name: str, parameter: str, choices: Sequence[str]) -> Callable[[Any], Any]:
    text = "Measure only this; may be repeated."
    return click.option(name, parameter, multiple=True, default=choices, type=click.Choice(choices), help=text)


def _checkouts(context: click.Context, parameter: click.Parameter, roots: Sequence[Path]) -> list[Checkout]:
    others = [Checkout(str(root), root, str(root / ".venv" / "bin" / "python")) for root in dict.fromkeys(roots)]
    for other in others:
        if not Path(other.python).exists():
            raise click.BadParameter(f"{other.python} does not exist; run `make demo` or `make test` in that checkout")
    return [THIS_CHECKOUT, *others]


_against_option = click.option(
    "--against",
    "checkouts",
    multiple=True,
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    callback=_checkouts,
    help="Another checkout to compare with, which has a .venv; may be repeated.",
)
_layout_option = click.option("--layout", type=click.Choice(LAYOUTS), default=ACTORS, show_default=True)


def _print(results: Iterable[str]) -> None:
    """Print the conditions to standard error, and then each result as soon as it is measured."""
    for name, value in gather(Path(tempfile.gettempdir())).items():
        note(name, value)
    try:
        for result in results:
            click.echo(f"\n{result}")
    except ProcessError as error:
        raise click.ClickException(str(error)) from error


@click.group(invoke_without_command=True)
@click.option("--quick", is_flag=True, help="One short round: does it work, and about how fast?")
@click.pass_context
def main(context: click.Context, *, quick: bool) -> None:
    """Measure the latency and throughput of redpaxos on this machine, or compare it with its peers.

    Install the peers with benchmarks/peers/install.sh. The data is kept in the directory that TMPDIR names.
    """
    # The nodes would take these variables as options.
    for name in [name for name in os.environ if name.startswith("REDPAXOS_")]:
        del os.environ[name]
    if context.invoked_subcommand is not None:
        return
    console = Console(width=None if sys.stdout.isatty() else 140)
    with console.status("starting") as status:
        run = run_bench(QUICK if quick else DEFAULT, status.update)
    print_run(run, console)
    write_json(run, _RESULTS)
    console.print(f"\nEach round's results are in {_RESULTS}", highlight=False)


@main.command()
@_rounds_option(3)
@_count_option("--orders", 10_000, "In a backlog or a burst.")
def jobs(rounds: int, orders: int) -> None:
    """Compare the path from a published order to its handler with Redis Streams, JetStream and Dramatiq."""
    _print(compare_jobs(rounds, orders))


@main.command()
@_count_option("--orders", 100_000, "In the large log.")
def footprint(orders: int) -> None:
    """Compare the memory and the idle cost of that job with Redis Streams and JetStream."""
    _print(compare_footprints(orders))


@main.command()
@_rounds_option(3)
@_seconds_option(0.7)
def publishers(rounds: int, seconds: float) -> None:
    """Compare each way to publish from Python with JetStream's Python client."""
    _print(compare_publishers(rounds, seconds))


@main.command()
@_against_option
@_choices_option("--call", "calls", CALLS)
@click.option(
    "--size",
    "sizes",
    multiple=True,
    default=(200, 12_000),
    show_default=True,
    type=click.IntRange(SMALLEST_BYTES),
    help="The bytes of a value; may be repeated.",
)
@_choices_option("--client", "clients", CLIENTS)
@_choices_option("--callers", "callers", rates.CALLERS)
@_layout_option
@click.option("--jetstream/--no-jetstream", "has_jetstream", default=True, help="Whether a synced JetStream also runs.")
@_rounds_option(3)
@_seconds_option(0.3)
def calls(checkouts: list[Checkout], rounds: int, **options: Any) -> None:
    """Measure the rate and CPU time of propose(), a conditional append, a delayed proposal, a put and a lock."""
    _print(rates.compare_calls(rates.Plan(round_count=rounds, **options), checkouts))


@main.command("arrivals")
@_against_option
@click.option(
    "--rate",
    "rates",
    multiple=True,
    default=(20, 200, 1000),
    show_default=True,
    type=click.IntRange(1),
    help="Arrivals a second; may be repeated.",
)
@_choices_option("--client", "clients", CLIENTS)
@_layout_option
@_rounds_option(4)
@_seconds_option(2.0)
def random_arrivals(checkouts: list[Checkout], rounds: int, **options: Any) -> None:
    """Measure the latency of propose() across hosts, when calls arrive at random."""
    _print(arrivals.compare_arrivals(arrivals.Plan(round_count=rounds, **options), checkouts))


@main.command()
@_rounds_option(5)
@_count_option("--tasks", 2000, "In a backlog.")
def brokers(rounds: int, tasks: int) -> None:
    """Compare the speed of Celery and Dramatiq on three nodes with their own Redis brokers."""
    _print(compare_speeds(rounds, tasks))


@main.command()
@click.argument("faults", nargs=-1)
def broker_faults(faults: tuple[str, ...]) -> None:
    """Count the tasks that those brokers lose and repeat, under all faults or the named ones."""
    _print(compare_faults(faults))


@main.command()
@_rounds_option(3)
@_seconds_option(20.0)
def sharing(rounds: int, seconds: float) -> None:
    """Compare how long jobs wait when four workers share a mix of short and long ones."""
    _print(compare_sharing(rounds, seconds))


@main.command()
@_rounds_option(8)
@_seconds_option(0.3)
def peers(rounds: int, seconds: float) -> None:
    """Compare puts with etcd, and locks with Redlock."""
    _print(compare_peers(rounds, seconds))


@main.command()
@_rounds_option(10)
@_count_option("--commands", 50, "For each system and round.")
def events(rounds: int, commands: int) -> None:
    """Compare an event store's commands with PostgreSQL."""
    _print(compare_event_stores(rounds, commands))


@main.command()
@click.option(
    "--how", type=click.Choice(HOW), default="kill", show_default=True, help="SIGKILL, SIGTERM, or a transfer."
)
@_count_option("--rounds", 15, "How often the leader is removed.")
def failover(how: str, rounds: int) -> None:
    """Remove the leader repeatedly under load, and measure how long writes pause."""
    _print(measure_failover(Plan(how, rounds)))


@main.command()
@_rounds_option(5)
@_seconds_option(0.5)
def transports(rounds: int, seconds: float) -> None:
    """Compare six actor processes on NATS with the same on Redis."""
    _print(compare_transports(rounds, seconds))


if __name__ == "__main__":
    main()
