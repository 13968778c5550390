"""Fixtures for the tests on simulated systems."""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest


@pytest.fixture
def tmp_path():
    """Yield a directory that the simulations can see. pytest's own may be in /dev/shm, which they hide."""
    with TemporaryDirectory(dir="/tmp") as name:
        yield Path(name)
