"""A run describes consecutive entries of one stream."""

from redpaxos.protocol.notes import Run


def test_a_run_and_its_parts_know_their_last_version_and_revision():
    run = Run("a", version=5, revision=20, count=3, action_index=0, value_index=0)
    assert [(each.last_version, each.last_revision) for each in (run, run.part(0, 1))] == [(7, 22), (5, 20)]
