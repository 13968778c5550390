"""`redpaxos gateway hash`: print the hash of a password, for the users file."""

import sys

import click

from redpaxos.cli.input import utf8_of
from redpaxos.cli.repeated import CheckedCommand


@click.command("hash", cls=CheckedCommand, short_help="Print the hash of a password, for the users file.")
def hash_password() -> None:
    """Print the hash of a password, for the file of `gateway run --users-file`.

    It asks for the password on a terminal, and otherwise reads it from standard input, without the last line end.
    """
    from redpaxos.gateway.passwords import make_hash

    if sys.stdin.isatty():
        password = click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True).encode()
    else:
        password = utf8_of("-", sys.stdin.buffer, name="the password")
    if not password:
        raise click.UsageError("the password is empty: type it, or give it on standard input")
    click.echo(make_hash(password))
