"""`redpaxos decree`: list decrees, and forget their values."""

import click

from redpaxos.cli.commands import client_options
from redpaxos.cli.options import Cluster, Subcommand, Text
from redpaxos.cli.output import print_result


@click.group()
def decree() -> None:
    """List decrees, or delete their values.

    A decree is a named value that is decided once. Use `redpaxos decide` to create or read one.
    """


@decree.command("list", cls=Subcommand)
@click.argument("prefix", type=Text(), default="")
@click.option("--forgotten", is_flag=True, help="List forgotten decrees instead.")
@client_options()
def list_names(*, prefix: str, forgotten: bool, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """List the decided decrees that start with PREFIX.

    Prints the names in order, including all that were decided before the command started. Exits with 4 if there is no
    quorum.
    """
    with cluster.connect() as client:
        for name in client.decrees(prefix, forgotten=forgotten, timeout=timeout):
            print_result({"name": name, "forgotten": forgotten}, name, as_json=as_json)


@decree.command(cls=Subcommand)
@click.argument("name", type=Text())
@click.option("--prefix", is_flag=True, help="Forget every decided decree whose name starts with NAME.")
@client_options()
def forget(*, name: str, prefix: bool, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Permanently delete the value of the decree NAME.

    The name can never be decided again: `redpaxos decide` exits with 3 for it. Every member must be up. After exit code
    5 (outcome unknown), run the command again.
    """
    with cluster.connect() as client:
        count = client.forget(name, prefix=prefix, timeout=timeout)
    print_result({"forgotten": count}, f"forgot {count} decree{'' if count == 1 else 's'}", as_json=as_json)
