"""Import the classes and functions of the API reference."""

import sys
from importlib import import_module

import pytest

from docs.drawing.public_api import API_PAGES

# It is imported below, and pytest would warn when a test loads it later.
if "redpaxos.simulation.pytest_plugin" not in sys.modules:
    pytest.register_assert_rewrite("redpaxos.simulation.pytest_plugin")

REFERENCE = {import_module(page.module): page.members() for page in API_PAGES}
"""The classes and functions of each module, by name."""
