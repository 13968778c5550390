"""A pytest plugin with which `make test` and `make coverage` avoid work that no fast test needs."""

import gc
import re
from pathlib import Path

import pytest

_ONLY_LONG_TESTS = re.compile(rb"^pytestmark = (\[[^#\n]*)?pytest\.mark\.(slow|prove)(,.*\]|\])?$", re.MULTILINE)


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    """Skip a file that is marked as a whole. Each worker would import it, only to deselect all its tests."""
    if collection_path.match("test_*.py") and _ONLY_LONG_TESTS.search(collection_path.read_bytes()):
        return True
    return None


@pytest.fixture(autouse=True, scope="module")
def _survivors_are_frozen() -> None:
    """Exclude what has outlived the earlier files from garbage collection, which many tests trigger."""
    gc.collect()
    gc.freeze()
