"""The public API of redpaxos: modules, names, arguments and command-line options.

`python -m tests.compatibility.release_1.surface` prints it in the format of surface.json, which holds the API of
release 1.
"""

import importlib
import inspect
import json
from enum import Enum
from typing import Any

import click

from redpaxos.cli import cli

OFFERED = {
    "redpaxos": "connect AddressError HistoryLostError IdUsedError LockLostError "
    "NodeFailedError NotDoneError OutcomeUnknownError "
    "RedpaxosError RejectedError UndecidedError",
    "redpaxos.asyncio": "connect Client KeyValueStore Lock MachineClient",
    "redpaxos.celery": "Scheduler",
    "redpaxos.client": "Client",
    "redpaxos.decisions": "Decision",
    "redpaxos.errors": "AddressError HistoryLostError IdUsedError LockLostError "
    "NodeFailedError NotDoneError OutcomeUnknownError "
    "RedpaxosError RejectedError UndecidedError",
    "redpaxos.kv": "Append Branch Change CompareAndSet Condition Consistency Delete "
    "Deleted Found Get Item KeyValueStore Operation Put "
    "Range Subject Swap Transaction Written appended_key",
    "redpaxos.locks": "Claim Lock",
    "redpaxos.machine": "MachineClient",
    "redpaxos.node": "Node NodeConfig disk_stores",
    "redpaxos.simulation": "",  # All that it exports.
    "redpaxos.simulation.pytest_plugin": "redpaxos_cluster simulate",
    "redpaxos.textbook": "Acceptor Learner Proposer memory_network redis_network",
}
_SPECIAL = ("__enter__", "__aenter__", "__iter__")


def surface() -> dict[str, Any]:
    """Return the whole API as JSON-compatible data."""
    modules = {}
    for name, offered in OFFERED.items():
        module = importlib.import_module(name)
        modules[name] = {
            thing: _described(getattr(module, thing))
            for thing in offered.split() or module.__all__
            if hasattr(module, thing)
        }
    return {"python": modules, "commands": dict(_commands(cli, "redpaxos", click.Context(cli)))}


def missing(then: Any, now: Any, path: str) -> list[str]:
    """Return the parts of the former API that are gone.

    An argument may be added if it has a default. No argument may be removed, move or lose its default.
    """
    if path.startswith("commands") and isinstance(then, list):
        return [f"{path}: {option}" for option in then if option not in now]
    if isinstance(then, list):
        (_, had_default, place), is_kept = (
            then,
            now is not None and (now[1] or not then[1]) and then[2] in (None, now[2]),
        )
        return [] if is_kept else [f"{path}: had default {had_default} at place {place}, is {now}"]
    if not isinstance(then, dict):
        return []
    if now is None:
        return [f"{path}: could be called"] if then else []
    lines = [f"{path}.{name} is gone" for name in then if name not in now]
    for name, value in now.items():
        if name not in then and isinstance(value, list) and len(value) == 3 and not value[1] and "VAR_" not in value[0]:
            lines.append(f"{path}: {name} has to be given")
    return lines + [line for name in then if name in now for line in missing(then[name], now[name], f"{path}.{name}")]


def _arguments(of: Any) -> dict[str, Any] | None:
    """Return each argument's kind, whether it has a default, and its position if it can be passed positionally."""
    try:
        parameters = inspect.signature(of).parameters
    except (TypeError, ValueError):
        return None
    return {
        name: [
            str(parameter.kind),
            parameter.default is not parameter.empty,
            None if parameter.kind == parameter.KEYWORD_ONLY else place,
        ]
        for place, (name, parameter) in enumerate(parameters.items())
        if name != "self"
    }


def _described(thing: Any) -> dict[str, Any]:
    if not inspect.isclass(thing):
        return {"arguments": _arguments(thing)} if callable(thing) else {}
    members = {}
    for name in dir(thing):
        if name.startswith("_") and name not in _SPECIAL:
            continue
        member = getattr(thing, name, None)
        is_property = isinstance(inspect.getattr_static(thing, name, None), property)
        members[name] = _arguments(member) if callable(member) and not is_property else None
    # From Python 3.12 on, inspect shows `*values` for an enum, and not what its metaclass really takes.
    called = thing.__call__ if issubclass(thing, Enum) else thing
    return {"class": members, "arguments": _arguments(called)}


def _commands(command: click.Command, path: str, context: click.Context) -> Any:
    """Return each command with its options, arguments and environment variables."""
    options = {option for parameter in command.params for option in (*parameter.opts, *parameter.secondary_opts)}
    for parameter in command.params:
        variables = [parameter.envvar] if isinstance(parameter.envvar, str) else parameter.envvar or []
        options |= {f"${variable}" for variable in variables}
    yield path, sorted(options)
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            yield from _commands(subcommand, f"{path} {name}", context)


if __name__ == "__main__":
    print(json.dumps(surface(), separators=(",", ":"), sort_keys=True))  # noqa: T201
