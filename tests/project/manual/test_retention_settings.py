"""The settings that docs/maintenance.md recommends are valid, and are those that the benchmark measures."""

from benchmarks.work_queue import settings_for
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
