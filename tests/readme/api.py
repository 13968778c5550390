"""Read from docs/api.md which classes and functions the API reference has."""

import inspect
import re
from importlib import import_module

import pytest

from tests.readme.pages import read

# It is imported below, and pytest would warn when a test loads it later.
pytest.register_assert_rewrite("redpaxos.simulation.pytest_plugin")


def _members(module):
    """Return the classes and functions that Sphinx shows of a whole module: those in `__all__`, or else those that it
    defines.
    """
    own = [
        name
        for name, member in vars(module).items()
        if getattr(member, "__module__", "") == module.__name__ and name[0] != "_"
    ]
    members = {name: getattr(module, name) for name in getattr(module, "__all__", own)}
    return {
        name: member
        for name, member in members.items()
        if inspect.isclass(member) or inspect.isfunction(inspect.unwrap(member))
    }


def _read_reference():
    reference = {}
    for kind, path, is_bare in re.findall(r"\.\. auto(\w+):: (\S+)(\n +:no-members:)?", read("docs/api.md")):
        if kind == "module":
            reference[import_module(path)] = {} if is_bare else _members(import_module(path))
        else:
            module, _, name = path.rpartition(".")
            reference.setdefault(import_module(module), {})[name] = getattr(import_module(module), name)
    return reference


REFERENCE = _read_reference()
"""The classes and functions of each module, by name."""
