"""Accept the former names of options as hidden options, with their own flags and variables."""

from copy import copy

import click
from click.core import ParameterSource

from redpaxos.paxos.aliases import ALIASES, alias_conflict

_EXPLICIT_SOURCES = (ParameterSource.COMMANDLINE, ParameterSource.ENVIRONMENT)


def alias_options(parameters: list[click.Parameter]) -> list[click.Option]:
    """Return a hidden copy of each option that has an alias. The copy is named after the alias."""
    options = {parameter.name: parameter for parameter in parameters if isinstance(parameter, click.Option)}
    return [_renamed(options[name], alias) for alias, name in ALIASES.items() if name in options]


def merge_aliases(context: click.Context) -> None:
    """Move the value of each alias to its option. A flag overrides a variable, under either name."""
    for alias, name in ALIASES.items():
        if alias not in context.params:
            continue
        value = context.params.pop(alias)
        source = context.get_parameter_source(alias)
        own_source = context.get_parameter_source(name)
        if source not in _EXPLICIT_SOURCES:
            continue
        if source is own_source and value != context.params[name]:
            spelled = _flag if source is ParameterSource.COMMANDLINE else _variable
            context.fail(str(alias_conflict(spelled(alias), spelled(name))))
        if own_source is not ParameterSource.COMMANDLINE:
            context.params[name] = value


def _renamed(option: click.Option, alias: str) -> click.Option:
    hidden = copy(option)
    hidden.name = alias
    hidden.opts = [_flag(alias)]
    hidden.envvar = _variable(alias)
    hidden.hidden = True
    return hidden


def _flag(name: str) -> str:
    return "--" + name.replace("_", "-")


def _variable(name: str) -> str:
    return f"REDPAXOS_{name.upper()}"
