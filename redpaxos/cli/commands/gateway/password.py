"""`redpaxos gateway hash`: print the hash of a password, for the users file."""

import sys

import click

from redpaxos.cli.input import utf8_of
from redpaxos.cli.options import Subcommand
lazy from redpaxos.gateway.passwords import make_hash


@click.command("hash", cls=Subcommand)
def hash_password() -> None:
    """Hash a password for the gateway's users file.

    Prompts for the password on a terminal; otherwise reads it from standard input, without the trailing newline. Use
    the output as a user's `password` in the file given to `redpaxos gateway run --users-file`.
    """
    if sys.stdin.isatty():
        password = click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True).encode()
    else:
        password = utf8_of("-", sys.stdin.buffer, name="the password")
    if not password:
        raise click.UsageError("the password is empty: type it, or give it on standard input")
    click.echo(make_hash(password))
