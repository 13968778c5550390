"""The order service's projection, which compares versions and is rebuilt after a restore."""

import sys
from contextlib import suppress
from importlib import import_module
from itertools import permutations

import pytest

from redpaxos.testing import make_entry
from tests.project.examples.programs import EXAMPLES
from tests.project.recipe_safety.restores import around_a_restore

pytestmark = pytest.mark.slow
EVENTS = [{"type": "placed", "item": "tea", "total": "4.50"}, {"type": "paid"}, {"type": "erased"}]


@pytest.fixture
def projection_class(monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES / "orders")
    yield import_module("projection").Projection
    del sys.modules["projection"], sys.modules["events"]


@pytest.mark.parametrize(("count", "statuses"), [(2, ["paid"]), (3, [])])
def test_events_that_repeat_in_any_order_give_the_same_row(projection_class, tmp_path, count, statuses):
    entries = [make_entry(EVENTS[index], stream="order/7", version=index + 1) for index in range(count)]
    for number, order in enumerate(permutations(entries)):
        projection = projection_class(tmp_path / f"{number}.sqlite3", "cluster")
        for entry in order * 2:
            with suppress(LookupError):  # The worker would retry the entry, as the second round does.
                projection.apply([entry])
        assert [row["status"] for row in projection.orders()] == statuses


def test_a_restored_cluster_is_refused_with_the_old_file(projection_class, tmp_path):
    ids = []
    for nodes in around_a_restore(tmp_path):
        client = nodes.connect(timeout=60)
        client.end_revision(needs_quorum=True)
        ids.append(client.cluster_id)
    projection_class(tmp_path / "orders.sqlite3", ids[0])
    with pytest.raises(RuntimeError, match="rebuild it"):
        projection_class(tmp_path / "orders.sqlite3", ids[1])
