"""Reading a snapshot hashes it once, whichever release has written it."""

from hashlib import blake2b

import pytest
from msgspec.structs import replace

from redpaxos.protocol.store import snapshot
from redpaxos.protocol.store.formats import KNOWN_RELEASES, RELEASE, snapshot_format
from redpaxos.protocol.store.snapshot import SnapshotCopier, SnapshotWriter, check_snapshot, origin_of, verify_in_steps
from redpaxos.replica.execution.executor import Executor

ORIGIN = origin_of("store", ())


@pytest.fixture
def keys(monkeypatch):
    """The key of each hash that was begun."""
    keys = []
    monkeypatch.setattr(snapshot, "blake2b", lambda **options: keys.append(options["key"]) or blake2b(**options))
    return keys


def parts_of(release):
    executor = Executor({})
    executor.release = release
    writer = SnapshotWriter(7, iter((next(executor.snapshot(6)), b"state")), ORIGIN, release)
    return [writer.next_part() for _ in range(3)]


@pytest.mark.parametrize("release", KNOWN_RELEASES)
def test_a_transfer_a_restart_and_a_background_check_each_hash_once(keys, release):
    parts = parts_of(release)
    keys.clear()
    copied = list(map(SnapshotCopier(7, "other").take, parts))
    assert check_snapshot(copied, 7, origin_of("other", ())).slot == 7
    assert all(verify_in_steps(copied))
    assert keys == [snapshot_format(release)] * 3


def test_damaged_state_is_found_with_one_hash(keys):
    head, state, last = parts_of(RELEASE)
    keys.clear()
    assert "digest" in check_snapshot([head, replace(state, content=b"stale"), last], 7, ORIGIN).problem
    assert len(keys) == 1


def test_each_flipped_bit_in_the_head_is_found():
    head, *rest = parts_of(RELEASE)
    for bit in range(8 * len(head.content)):
        content = (int.from_bytes(head.content) ^ 1 << bit).to_bytes(len(head.content))
        assert "digest" in check_snapshot([replace(head, content=content), *rest], 7, ORIGIN).problem


def test_a_snapshot_of_a_later_release_is_not_used():
    assert "another version" in check_snapshot(parts_of(RELEASE + 1), 7, ORIGIN).problem
