"""List the options of all commands."""

import click

from redpaxos.cli import cli


def options_of(command=cli, path=()):
    yield from ((path, each) for each in command.params if isinstance(each, click.Option))
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from options_of(subcommand, (*path, name))
