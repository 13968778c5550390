"""Import each command when it is first needed, so that a long-running process holds only its own."""

from collections.abc import Iterator, Mapping, MutableMapping
from importlib import import_module

import click


class LazyCommands(MutableMapping[str, click.Command]):
    """The commands of a group by name. Click looks a command up before it runs, so none is imported later."""

    def __init__(self, modules: Mapping[str, str]) -> None:
        """`modules` names the module in commands/ that defines each command."""
        self._commands: dict[str, click.Command | str] = dict(modules)

    def __getitem__(self, name: str) -> click.Command:
        found = self._commands[name]
        if not isinstance(found, str):
            return found
        command: click.Command = getattr(import_module(f"redpaxos.cli.commands.{found}"), name)
        return command

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._commands[name] = command

    def __delitem__(self, name: str) -> None:
        del self._commands[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._commands)

    def __len__(self) -> int:
        return len(self._commands)
