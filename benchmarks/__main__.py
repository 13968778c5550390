"""The command line: `python -m benchmarks --help`."""

import os
import sys
import tempfile
import time
from pathlib import Path

import click
from msgspec import structs
from rich.console import Console

from benchmarks.bench import DEFAULT, QUICK, run_bench
from benchmarks.classes import Plan as Classes
from benchmarks.classes import print_classes, run_classes
from benchmarks.conditions import gather, is_memory
from benchmarks.failover import HOW, print_outcome, run_failover
from benchmarks.failover import Plan as Failover
from benchmarks.links import enter_own_network
from benchmarks.log.comparison import Plan as Log
from benchmarks.log.comparison import actors_table, log_table, run_actors, run_log
from benchmarks.log.jetstream import find_nats
from benchmarks.log.transports import transports_table
from benchmarks.peers.plan import PLANS, Plan
from benchmarks.peers.running import run_plan
from benchmarks.peers.tables import picture, tables
from benchmarks.published import DEFAULT_ROWS, ROW_NAMES, published_tables, run_published
from benchmarks.published import Plan as Published
from benchmarks.report import print_run, write_json
from benchmarks.systems.checkout import THIS_CHECKOUT, Checkout, find_checkout

_RESULTS = Path(__file__).parent / "results"


@click.group(invoke_without_command=True)
@click.option("--quick", is_flag=True, help="One short round: does it work, and about how fast?")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/bench.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where the nodes' disks are.  [default: a temporary directory]",
)
@click.pass_context
def main(context: click.Context, *, quick: bool, json_path: Path | None, data_dir: Path | None) -> None:
    """Measure the latency and throughput of redpaxos on this machine, and print the test conditions."""
    # The nodes would take these variables as options.
    for name in [name for name in os.environ if name.startswith("REDPAXOS_")]:
        del os.environ[name]
    if context.invoked_subcommand is not None:
        return
    console = make_console()
    begin = time.monotonic()
    with console.status("starting") as status:
        run = run_bench(QUICK if quick else DEFAULT, status.update, data_dir)
    print_run(run, console)
    path = json_path or _RESULTS / "bench.json"
    write_json(run, path)
    console.print(f"\n{time.monotonic() - begin:.0f} s; everything, round by round, is in {path}", highlight=False)


@main.command()
@click.argument("names", metavar=f"[{'|'.join(PLANS)}]...", type=click.Choice(list(PLANS)), nargs=-1)
@click.option(
    "--before",
    type=click.Path(path_type=Path, exists=True),
    help="An older checkout, or the Python of its environment, for `main`, `steady` and `cpu` to compare with.",
)
@click.option("--quick", is_flag=True, help="One short round: does it work?")
@click.option("--rounds", type=click.IntRange(min=1), help="How many, instead of the table's own.")
@click.option("--seconds", type=click.FloatRange(min=0.1), help="For each case and round, instead of the table's own.")
@click.option(
    "--only",
    type=click.Choice(["put", "read", "decree", "lock", "counter", "queue"]),
    help="Only the rows of this load.",
)
@click.option("--delay", type=float, metavar="MS", help="Only the rows of `hosts` with this delay: 0, 0.25 or 1.")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/peers.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where everybody's disks are.  [default: a temporary directory]",
)
def peers(
    *,
    names: tuple[str, ...],
    before: Path | None,
    quick: bool,
    rounds: int | None,
    seconds: float | None,
    only: str | None,
    delay: float | None,
    json_path: Path | None,
    data_dir: Path | None,
) -> None:
    """Compare with etcd and others, and print the named tables of docs/performance.md, or all of them.

    Install the peers with benchmarks/peers/install.sh.

    \b
    main    one caller, 1,000 outstanding, the counter and the queue
    steady  one caller with and without quorum_first, and many beside --before; 25 short rounds, with quartiles
    hosts   a delay on every link, or on all but the leader's, and values of 64 KiB; needs root
    loads   many loads beside etcd and one Redis; draws speed.svg
    locks   more about locks
    scrub   writes with and without the background check of the stores
    cpu     one caller, with the CPU time of each process; half a minute
    """
    older = _older_checkout(before) if before else None
    plans = _choose_plans(names, only, delay)
    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    if "hosts" in plans:
        try:
            enter_own_network()
        except OSError as error:
            if names:
                raise click.ClickException(str(error)) from error
            console.print(f"hosts is left out: {error}")
            del plans["hosts"]
    disk = data_dir or Path(tempfile.gettempdir())
    if is_memory(disk):
        console.print(
            "WARNING: the data lies in memory, so nothing is durable: name a directory on a disk with --data-dir"
        )
    path = json_path or _RESULTS / "peers.json"
    comparisons = {}
    for name, own in plans.items():
        plan = Plan(own.stages, rounds or (1 if quick else own.round_count), seconds or (0.4 if quick else own.seconds))
        conditions = gather(disk) | {"rounds": f"{plan.round_count} of {plan.seconds} s a case"}
        begin = time.monotonic()
        with console.status("starting") as status:
            found = comparisons[name] = run_plan(plan, status.update, data_dir, older)
        found.conditions |= conditions
        console.print("\n".join(f"{what:>30}  {value}" for what, value in found.conditions.items()))
        click.echo("".join(f"\n{table}\n" for table in tables(name, found)))
        write_json(comparisons, path)
        if name == "loads" and not only:
            path.with_name("speed.svg").write_text(picture(found.lines), encoding="utf-8")
        console.print(f"{time.monotonic() - begin:.0f} s; round by round in {path}")


def _older_checkout(before: Path) -> Checkout:
    """Return the checkout that --before names."""
    try:
        return find_checkout(before)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--before") from error


_baseline_option = click.option(
    "--before",
    required=True,
    type=click.Path(path_type=Path, exists=True),
    help="The baseline: a checkout, or the Python of its environment.",
)


def _choose_plans(names: tuple[str, ...], load: str | None, delay_milliseconds: float | None) -> dict[str, Plan]:
    """Return the named plans, or all of them, filtered by load and delay."""
    plans = {name: PLANS[name].only(load) for name in names or PLANS}
    if delay_milliseconds is not None:
        plans = {name: plan.delayed_by(delay_milliseconds / 1000) for name, plan in plans.items()}
    plans = {name: plan for name, plan in plans.items() if plan.stages}
    if not plans:
        raise click.UsageError("these tables have no row that --only and --delay let through")
    return plans


@main.command()
@click.option(
    "--before",
    type=click.Path(path_type=Path, exists=True),
    help="A checkout of 0.12 or later, or the Python of its environment, to compare with.",
)
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/classes.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where the nodes' disks are.  [default: a temporary directory]",
)
def classes(*, before: Path | None, json_path: Path | None, data_dir: Path | None) -> None:
    """Measure how the cost of changing or reading one row of a replicated class depends on the row count."""
    checkouts = {"this": THIS_CHECKOUT}
    if before:
        checkouts["before"] = _older_checkout(before)
    console = make_console()
    with console.status("starting") as status:
        outcome = run_classes(Classes(), checkouts, status.update, data_dir)
    print_classes(outcome, console)
    write_json(outcome, json_path or _RESULTS / "classes.json")


@main.command()
@click.option("--quick", is_flag=True, help="A few short rounds: does it work?")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/gateway.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where the nodes' disks are.  [default: a temporary directory]",
)
def gateway(*, quick: bool, json_path: Path | None, data_dir: Path | None) -> None:
    """Compare redis-py's lock through the gateway with cluster.lock(), then add 100 waiters. It takes a minute."""
    from benchmarks.gateway import Plan as Gateway
    from benchmarks.gateway import gateway_tables, run_gateway

    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    with console.status("starting") as status:
        outcome = run_gateway(
            Gateway(round_count=4, polling_seconds=1.0) if quick else Gateway(), status.update, data_dir
        )
    console.print("\n".join(f"{what:>30}  {value}" for what, value in outcome.conditions.items()))
    click.echo("".join(f"\n{table}\n" for table in gateway_tables(outcome)))
    write_json(outcome, json_path or _RESULTS / "gateway.json")


@main.command()
@_baseline_option
@click.option("--rounds", default=14, show_default=True, type=click.IntRange(2), help="For each comparison.")
@click.option("--seconds", default=0.4, show_default=True, type=click.FloatRange(0.1), help="For each case and round.")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/connections.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where the nodes' disks are.  [default: a temporary directory]",
)
def connections(*, before: Path, rounds: int, seconds: float, json_path: Path | None, data_dir: Path | None) -> None:
    """Compare one shared gateway connection with 100, and a single lock with a baseline. It takes a minute."""
    from benchmarks.connections import connections_table, run_connections

    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    with console.status("starting") as status:
        outcome = run_connections(_older_checkout(before), rounds, seconds, status.update, data_dir)
    console.print("\n".join(f"{what:>30}  {value}" for what, value in outcome.conditions.items()))
    click.echo(f"\n{connections_table(outcome)}")
    write_json(outcome, json_path or _RESULTS / "connections.json")


@main.command()
@click.option("--rounds", default=10, show_default=True, type=click.IntRange(2), help="For each comparison.")
@click.option("--commands", default=100, show_default=True, type=click.IntRange(1), help="For each system and round.")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/events.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where both systems' disks are.  [default: a temporary directory]",
)
def events(*, rounds: int, commands: int, json_path: Path | None, data_dir: Path | None) -> None:
    """Compare an event store's commands and its read of the whole log with PostgreSQL."""
    from benchmarks.events.comparison import events_table, run_events
    from tests.helpers.needs import find_postgresql

    programs = find_postgresql()
    if programs is None:
        raise click.ClickException("PostgreSQL is not installed: see benchmarks/peers/install.sh")
    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    with console.status("starting") as status:
        outcome = run_events(rounds, commands, programs, status.update, data_dir)
    console.print("\n".join(f"{what:>30}  {value}" for what, value in outcome.conditions.items()))
    click.echo(f"\n{events_table(outcome)}")
    write_json(outcome, json_path or _RESULTS / "events.json")


@main.command()
@click.option("--rounds", default=3, show_default=True, type=click.IntRange(1), help="For each comparison.")
@click.option("--orders", default=8000, show_default=True, type=click.IntRange(100), help="In a backlog or a burst.")
@click.option(
    "--large-log",
    default=500_000,
    show_default=True,
    type=click.IntRange(0),
    help="The orders in the log whose memory is measured; 0 omits memory and idle CPU.",
)
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/jobs.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where all systems' disks are.  [default: a temporary directory]",
)
def jobs(*, rounds: int, orders: int, large_log: int, json_path: Path | None, data_dir: Path | None) -> None:
    """Compare the path from a published order to its handler with Redis Streams, Dramatiq and JetStream."""
    from benchmarks.jobs.comparison import Plan as Jobs
    from benchmarks.jobs.comparison import jobs_tables, run_jobs

    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    with console.status("starting") as status:
        outcome = run_jobs(Jobs(rounds, orders, large_log), status.update, data_dir)
    console.print("\n".join(f"{what:>30}  {value}" for what, value in outcome.conditions.items()))
    click.echo("".join(f"\n{table}\n" for table in jobs_tables(outcome)))
    write_json(outcome, json_path or _RESULTS / "jobs.json")


@main.command()
@click.argument("rows", metavar="[ROW]...", type=click.Choice(ROW_NAMES), nargs=-1)
@_baseline_option
@click.option("--rounds", default=10, show_default=True, type=click.IntRange(1), help="Each starts new clusters.")
@click.option("--seconds", default=0.4, show_default=True, type=click.FloatRange(0.1), help="For each case and round.")
@click.option("--entries", default=1_000_000, show_default=True, type=click.IntRange(10), help="For `growth`.")
@click.option("--delay", metavar="MS", default=0.0, type=click.FloatRange(0, 50), help="Delay every link; needs root.")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/published.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where the nodes' disks are.  [default: a temporary directory]",
)
def published(
    *,
    rows: tuple[str, ...],
    before: Path,
    rounds: int,
    seconds: float,
    entries: int,
    delay: float,
    json_path: Path | None,
    data_dir: Path | None,
) -> None:
    """Compare published proposals, puts and locks with a baseline.

    \b
    published-1, published-1000  proposals on the JSON channel, with this many in flight
    put-1, put-1000              puts, with this many in flight
    watch                        single puts with an idle watch at the leader
    lock                         a free lock
    growth                       the rate and the leader's writes, as a log with random ids grows
    growth-before                the same for the baseline; only if named, since it takes minutes
    """
    plan = Published(rows or DEFAULT_ROWS, rounds, seconds, entries, delay / 1000)
    baseline = _older_checkout(before)
    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    with console.status("starting") as status:
        outcome = run_published(plan, baseline, status.update, data_dir)
    write_json(outcome, json_path or _RESULTS / "published.json")
    console.print("\n".join(f"{what:>30}  {value}" for what, value in outcome.conditions.items()))
    click.echo("".join(f"\n{table}\n" for table in published_tables(outcome)))


@main.command()
@_baseline_option
@click.option("--rounds", default=8, show_default=True, type=click.IntRange(1), help="Each starts all systems anew.")
@click.option("--seconds", default=1.0, show_default=True, type=click.FloatRange(0.1), help="For each case and round.")
@click.option("--entries", default=50_000, show_default=True, type=click.IntRange(1), help="How many are read.")
@click.option("--ids", default=1_000_000, show_default=True, type=click.IntRange(0), help="The size of the long log.")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/log.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where everybody's disks are.  [default: a temporary directory]",
)
def log(
    *,
    before: Path,
    rounds: int,
    seconds: float,
    entries: int,
    ids: int,
    json_path: Path | None,
    data_dir: Path | None,
) -> None:
    """Compare published proposals, batches and reads with a baseline, NATS JetStream, and Redis and Valkey Streams.

    The variables NATS_SERVER and STREAMS_SERVER choose other programs than the installed ones. Streams needs WAITAOF,
    which came with Redis 7.2.
    """
    baseline = _older_checkout(before)
    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    with console.status("starting") as status:
        outcome = run_log(Log(rounds, seconds, entries, ids), baseline, status.update, data_dir)
    write_json(outcome, json_path or _RESULTS / "log.json")
    console.print("\n".join(f"{what:>30}  {value}" for what, value in outcome.conditions.items()))
    click.echo(f"\n{log_table(outcome)}")


@main.command()
@click.option("--rounds", default=6, show_default=True, type=click.IntRange(1), help="Each restarts all systems.")
@click.option("--seconds", default=0.7, show_default=True, type=click.FloatRange(0.1), help="For each case and round.")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/actors.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where everybody's disks are.  [default: a temporary directory]",
)
def actors(*, rounds: int, seconds: float, json_path: Path | None, data_dir: Path | None) -> None:
    """Compare published proposals on six actor processes with three nodes, NATS JetStream and Redis Streams.

    The variables NATS_SERVER and STREAMS_SERVER work as for `log`.
    """
    console = Console(stderr=True, highlight=False, markup=False, soft_wrap=True)
    with console.status("starting") as status:
        outcome = run_actors(Log(rounds, seconds), status.update, data_dir)
    write_json(outcome, json_path or _RESULTS / "actors.json")
    console.print("\n".join(f"{what:>30}  {value}" for what, value in outcome.conditions.items()))
    click.echo(f"\n{actors_table(outcome)}")


@main.command()
@click.option("--rounds", default=5, show_default=True, type=click.IntRange(1), help="How many rounds.")
@click.option("--seconds", default=1.5, show_default=True, type=click.FloatRange(0), help="The length of each run.")
def transports(*, rounds: int, seconds: float) -> None:
    """Compare six actor processes on NATS with the same on Redis. Needs nats-server and nats-py."""
    program = find_nats()
    if program is None:
        raise click.ClickException("install nats-server, or name it in NATS_SERVER")
    click.echo(transports_table(program, rounds, seconds))


@main.command()
@click.option(
    "--how",
    type=click.Choice(HOW),
    default="kill",
    show_default=True,
    help="kill -9, SIGTERM, or a transfer of the lead.",
)
@click.option("--rounds", default=50, show_default=True, type=click.IntRange(1), help="How often.")
@click.option(
    "--outstanding", default=16, show_default=True, type=click.IntRange(1), help="Writes that wait at any time."
)
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/failover-HOW.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where the nodes' disks are.  [default: a temporary directory]",
)
def failover(*, how: str, rounds: int, outstanding: int, json_path: Path | None, data_dir: Path | None) -> None:
    """Remove the leader repeatedly under load, and measure how long writes are unavailable."""
    console = make_console()
    with console.status("starting") as status:
        outcome = run_failover(Failover(how, rounds, outstanding), status.update, data_dir)
    print_outcome(outcome, console)
    write_json(outcome, json_path or _RESULTS / f"failover-{how}.json")
    sys.exit(outcome.found_count < outstanding)


@main.command()
@click.option("--rounds", default=15, show_default=True, type=click.IntRange(1), help="How many pairs.")
def second_server(*, rounds: int) -> None:
    """Measure the cost of a second Redis server. This runs only that part of `make bench`, with more rounds."""
    console = make_console()
    with console.status("starting") as status:
        run = run_bench(structs.replace(DEFAULT, round_count=rounds, systems=()), status.update)
    print_run(run, console)


@main.command()
@click.option("--megabytes", type=click.IntRange(1), multiple=True, default=(100, 1000), help="The sizes of the log.")
@click.option(
    "--json",
    "json_path",
    type=click.Path(path_type=Path),
    help="Where to write the JSON.  [default: benchmarks/results/wipe.json]",
)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    help="Where the nodes' disks are.  [default: a temporary directory]",
)
def wipe(*, megabytes: tuple[int, ...], json_path: Path | None, data_dir: Path | None) -> None:
    """Wipe a log under a steady publisher, search all files, and measure the pauses and the memory."""
    from benchmarks.wipe import run_wipes, wipe_table

    outcome = run_wipes(megabytes, lambda line: click.echo(line, err=True), data_dir)
    click.echo(f"\n{wipe_table(outcome)}")
    write_json(outcome, json_path or _RESULTS / "wipe.json")
    sys.exit(not all(run.has_passed for run in outcome.runs))


def make_console() -> Console:
    """Return a console that is wide enough for the tables even if stdout is not a terminal."""
    return Console(width=None if sys.stdout.isatty() else 140)


if __name__ == "__main__":
    main()
