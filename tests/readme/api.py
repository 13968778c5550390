"""Read from docs/api.md which classes and functions the API reference has."""

import pytest

from docs.drawing.reference import named_by
from tests.readme.pages import read

# It is imported below, and pytest would warn when a test loads it later.
pytest.register_assert_rewrite("redpaxos.simulation.pytest_plugin")

REFERENCE = named_by(read("docs/api.md"))
"""The classes and functions of each module, by name."""
