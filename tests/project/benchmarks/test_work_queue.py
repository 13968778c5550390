"""The soak of the work queue follows the manual, and notices growth."""

from collections import Counter

import pytest

from benchmarks.work_queue import Sample, judge, settings_for
from redpaxos.config.options import read_config
from tests.project.manual.pages import blocks

MB = 1_000_000


def test_the_settings_for_a_work_queue_and_an_event_store_are_taken(tmp_path):
    found = []
    for block in blocks("docs/maintenance.md"):
        if block.language == "toml":
            (tmp_path / "redpaxos.toml").write_text(block.text)
            found.append(read_config(tmp_path / "redpaxos.toml").settings.checked())
    queue, store = found
    assert settings_for(queue.duplicate_window_days * 24 * 60 * 60).items() <= queue.as_dict().items()
    assert (store.retention_entries, store.retention_bytes, store.retention_days) == (0, 0, 0)


@pytest.mark.parametrize(
    ("order_count", "size", "verdict"),
    [
        pytest.param(lambda second: 1000 * second, lambda second: (100 + second % 30) * MB, "flat", id="a sawtooth"),
        pytest.param(lambda second: 1000 * second, lambda second: (100 + second) * MB, "GROWS", id="a leak"),
        pytest.param(lambda second: second**2, lambda second: second * MB, "flat", id="a faster machine"),
    ],
)
def test_a_size_may_grow_only_with_the_orders_in_a_window(order_count, size, verdict):
    samples = [Sample(second, order_count(second), Counter(store=size(second))) for second in range(721)]
    assert {each.name: each.verdict for each in judge(samples, 120)}["store"] == verdict
