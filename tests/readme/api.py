"""Read from docs/api.md which classes and functions the API reference has."""

import inspect
import re
from importlib import import_module

import pytest

from tests.readme.pages import read

# It is imported below, and pytest would warn when a test loads it later.
pytest.register_assert_rewrite("redpaxos.simulation.pytest_plugin")


def _members(module, listed):
    """Return the classes and functions that Sphinx shows: the listed ones, or those in `__all__`, or those that the module defines."""
    own = [name for name, member in vars(module).items() if getattr(member, "__module__", "") == module.__name__ and name[0] != "_"]
    members = {name: getattr(module, name) for name in re.findall(r"\w+", listed) or getattr(module, "__all__", own)}
    return {name: member for name, member in members.items() if inspect.isclass(member) or inspect.isfunction(inspect.unwrap(member))}


REFERENCE = {
    module: _members(module, listed)
    for name, listed in re.findall(r"automodule:: (\S+)\n +:members:(.*)", read("docs/api.md"))
    for module in [import_module(name)]
}
"""The classes and functions of each module, by name."""
