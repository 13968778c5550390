"""`redpaxos lead transfer`: make another node the leader."""

import click

from redpaxos.cli.commands import client_options
from redpaxos.cli.options import Cluster, Text
from redpaxos.cli.output import print_result


@click.group()
def lead() -> None:
    """Choose which node leads the cluster."""


@lead.command()
@click.argument("node", type=Text())
@client_options()
def transfer(*, node: str, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Make NODE the leader, and return when it leads.

    The leader first checks that NODE has every chosen value and reaches a quorum. If not, the leader stays, and the
    exit code is 4. No request is lost or executed twice. Clients see a pause of some hundredths of a second.
    """
    with cluster.connect() as client:
        client.transfer_lead(node, timeout=timeout)
    print_result({"cluster": cluster.name, "leader": node}, f"{node} leads", as_json=as_json)
