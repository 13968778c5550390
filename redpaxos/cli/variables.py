"""List the environment variables that click derives for the options of each command."""

from collections.abc import Iterator

import click


def command_variables(command: click.Command, path: str = "") -> Iterator[str]:
    """Yield the variables of a command and its subcommands, such as KV_PUT_TTL, without the prefix."""
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            yield f"{path}{parameter.name}".upper()
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            yield from command_variables(subcommand, f"{path}{name}_")
