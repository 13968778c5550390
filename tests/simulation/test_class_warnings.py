"""The simulator warns of a change to a class attribute that may be lost."""

import warnings

import pytest

from redpaxos.simulation.runs.trials import Simulate

pytestmark = pytest.mark.slow


def simulate_a_memo_table():
    class Shop:
        total: int = 0
        RATES = {}  # noqa: RUF012

        def check(self, code: str) -> None:
            self.RATES.setdefault(code, len(code))

    Simulate()(Shop, calls=[lambda shop: shop.check("EUR")], seeds=[0])


def test_a_doubtful_change_causes_a_warning():
    with pytest.warns(RuntimeWarning, match="'RATES'"):
        simulate_a_memo_table()


def test_the_warning_is_logged_if_warnings_are_errors(caplog):
    with warnings.catch_warnings(action="error"):
        simulate_a_memo_table()
    assert "'RATES'" in caplog.text
