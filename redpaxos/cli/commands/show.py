"""`redpaxos demo` and `redpaxos trace`: show Paxos at work, in a cluster of its own or in yours."""

import click

from redpaxos.cli.options import Cluster, Position, Text, connect_timeout_option, output_option, with_cluster
from redpaxos.cli.repeated import CheckedCommand


@click.command(cls=CheckedCommand)
@click.option("--in-process", is_flag=True, help="Run everything in one process, with fakeredis as the server.")
@click.option("--keep", is_flag=True, help="Keep the cluster running afterwards, until Ctrl-C, so that you can try it.")
def demo(in_process: bool, keep: bool) -> int:
    """Watch three nodes agree, lose their leader and continue.

    The demo starts its own Redis server and three node processes. Their data is in a temporary directory, which it
    removes at the end. Exits with 1 if anything goes wrong.
    """
    if in_process and keep:
        raise click.UsageError(
            "--keep does not work with --in-process, whose nodes cannot be reached from another terminal"
        )
    from redpaxos.cli.demo import run

    return run(in_process=in_process, keep=keep)


@click.command(cls=CheckedCommand, short_help="Print the messages of Paxos as the nodes send them.")
@click.option(
    "--decree", type=Text(may_be_empty=False), metavar="NAME", help="Only the messages that decide this decree."
)
@click.option(
    "--slot", type=Position("slot", first=0), metavar="SLOT", help="Only the messages that decide this slot of the log."
)
@click.option("--node", type=Text(may_be_empty=False), metavar="NAME", help="Only the messages from and to this node.")
@click.option(
    "--heartbeats", is_flag=True, help="Also the messages that only check who leads, as a linearizable read does."
)
@click.option("--ladder", is_flag=True, help="Draw a column for each node and an arrow for each message.")
@click.option("--count", type=click.IntRange(min=1), metavar="N", help="End after N messages.  [default: at Ctrl-C]")
@with_cluster
@connect_timeout_option
@output_option
def trace(
    *,
    decree: str | None,
    slot: int | None,
    node: str | None,
    heartbeats: bool,
    ladder: bool,
    count: int | None,
    cluster: Cluster,
    as_json: bool,
) -> None:
    """Print the messages of Paxos as the nodes send them: prepare, promise, accept, accepted, refused and chosen.

    A ballot is shown as ROUND.NODE. A node's answer to itself does not cross Redis, and is shown as inferred.
    The command only listens, so it shows nothing from before its start. It needs the cluster's secret, if there is one.
    """
    if decree is not None and slot is not None:
        raise click.UsageError(
            "--slot is a slot of the log, and a decree is not in the log: give only one of --decree and --slot"
        )
    if ladder and as_json:
        raise click.UsageError("--ladder draws text: leave it out, or give -o text")
    from redpaxos.cli.trace_printer import Selection, print_trace

    selection = Selection(decree, slot, node, heartbeats)
    if as_json:
        print_trace(cluster, selection, count=count, form="json")
    else:
        print_trace(cluster, selection, count=count, form="ladder" if ladder else "lines")
