"""`redpaxos member`: list and change the members of a cluster."""

import click


@click.group()
def member() -> None:
    """List and change the members."""
