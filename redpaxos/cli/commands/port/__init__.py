"""`redpaxos port`: let the Redis lock libraries of any language use the cluster.

run       runs a gateway
password  `port hash` prints the hash of a password
"""

import click

from redpaxos.cli.commands.port.password import hash_password
from redpaxos.cli.commands.port.run import run


@click.group(commands=[run, hash_password])
def port() -> None:
    """Serve locks and keys by the Redis protocol."""
