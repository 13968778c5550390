"""`redpaxos log wipe`."""

import click

from redpaxos.cli.commands import client_options
from redpaxos.cli.options import Cluster
from redpaxos.cli.output import print_result
from redpaxos.cli.repeated import CheckedCommand


@click.command(cls=CheckedCommand)
@click.option("--skip-absent", is_flag=True, help="Wipe the running nodes, although others keep the values.")
@client_options()
def wipe(*, skip_absent: bool, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Remove all erased and trimmed values from the nodes' files. Pauses one node at a time."""
    with cluster.connect() as client:
        nodes = client.wipe(skip_absent=skip_absent)
    print_result({"wiped": nodes}, f"wiped {', '.join(nodes)}; earlier backups keep the values", as_json=as_json)
