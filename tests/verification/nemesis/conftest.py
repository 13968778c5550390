"""The nemesis under pytest, where other tests may keep the machine busy."""

import pytest


@pytest.fixture(autouse=True)
def let_a_busy_machine_be_slow(monkeypatch):
    """Allow four times as long for progress; `python -m tests.verification.nemesis` holds the cluster to the bounds as
    they are.
    """
    monkeypatch.setattr("tests.verification.nemesis.company.PATIENCE", 4.0)
