"""Find misspelled REDPAXOS_* environment variables, which would otherwise be ignored silently."""

import os
from collections.abc import Iterator

import click

_PREFIX = "REDPAXOS_"
# redpaxos sets these for its child processes.
_EXPORTED = ("LOCK", "LOCK_TOKEN", "WATCHDOG_FILE", "LOGIN_SERVER")
# Matches one typo in four letters, but not the variables of other tools, such as those of a Kubernetes service.
_SIMILARITY = 0.75


def misspelled_variables(root: click.Command) -> Iterator[tuple[str, str]]:
    """Yield each variable that no command reads but that resembles a known one, together with the known one."""
    known = {*_EXPORTED, *_names(root)}
    for variable in sorted(os.environ):
        if not variable.upper().startswith(_PREFIX) or variable.removeprefix(_PREFIX) in known:
            continue
        from difflib import get_close_matches

        for name in get_close_matches(variable.upper().removeprefix(_PREFIX), known, n=1, cutoff=_SIMILARITY):
            yield variable, _PREFIX + name


def _names(command: click.Command, path: str = "") -> Iterator[str]:
    """Yield the variables that a command and its subcommands read, without the prefix."""
    for parameter in command.params:
        if isinstance(parameter.envvar, str):
            yield parameter.envvar.removeprefix(_PREFIX)
        if isinstance(parameter, click.Option):
            yield f"{path}{parameter.name}".upper()  # click derives this one, such as KV_PUT_TTL.
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            yield from _names(subcommand, f"{path}{name}_")
