"""`redpaxos decree`: list decrees, and forget their values."""

import click

from redpaxos.cli.commands import client_options
from redpaxos.cli.options import Cluster, Text
from redpaxos.cli.output import print_result
from redpaxos.cli.repeated import CheckedCommand


@click.group()
def decree() -> None:
    """List decrees, and forget them. `redpaxos decide` makes and reads one."""


@decree.command("list", cls=CheckedCommand, short_help="Print the names of the decided decrees.")
@click.argument("prefix", type=Text(), default="")
@click.option("--forgotten", is_flag=True, help="List the names that are forgotten instead.")
@client_options()
def list_names(*, prefix: str, forgotten: bool, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Print the names of the decided decrees that begin with PREFIX, in order.

    These are all that were decided before the command began. Without a quorum it exits with 4.
    """
    with cluster.connect() as client:
        for name in client.decrees(prefix, forgotten=forgotten, timeout=timeout):
            print_result({"name": name, "forgotten": forgotten}, name, as_json=as_json)


@decree.command(cls=CheckedCommand)
@click.argument("name", type=Text())
@click.option("--prefix", is_flag=True, help="Forget every decided decree whose name begins with NAME.")
@client_options()
def forget(*, name: str, prefix: bool, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Forget the value of a decree, on every node and for good.

    Its name is never decided again, and `decide` says so with exit code 3. Every member has to be up. After exit code
    5, run this again.
    """
    with cluster.connect() as client:
        count = client.forget(name, prefix=prefix, timeout=timeout)
    print_result({"forgotten": count}, f"forgot {count} decree{'' if count == 1 else 's'}", as_json=as_json)
