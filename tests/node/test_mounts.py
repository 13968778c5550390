"""The mount that holds a directory shows whether its files last."""

from pathlib import Path

import pytest

from redpaxos.node import mounts

VOLUMES = "/var/lib/kubelet/pods/0b7c/volumes/kubernetes.io"
TABLE = f"""\
3 2 0:3 / /before-the-root rw - tmpfs tmpfs rw
2 1 0:2 / / rw shared:1 master:2 - overlay overlay rw
4 2 8:1 {VOLUMES}~empty-dir/data /empty rw - ext4 /dev/sda1 rw
5 2 8:1 {VOLUMES}~empty-dir/data/l1 /sub-path rw - ext4 /dev/sda1 rw
6 4 8:1 {VOLUMES}~csi/pvc-1/mount /empty/claim rw - ext4 /dev/sda1 rw
7 2 0:7 / /covered rw - tmpfs tmpfs rw
8 7 8:2 / /covered rw - xfs /dev/sda2 rw
9 2 0:9 / /outer/hidden rw - tmpfs tmpfs rw
10 2 8:3 / /outer rw - xfs /dev/sda3 rw
"""


@pytest.mark.parametrize(
    ("directory", "place"),
    [
        ("/plain", "a container's own layer"),
        ("/before-the-root/l1", "tmpfs"),
        ("/empty/l1", "a Kubernetes emptyDir"),
        ("/sub-path", "a Kubernetes emptyDir"),
        ("/empty/claim/l1", ""),
        ("/covered/l1", ""),
        ("/outer/hidden/l1", ""),
    ],
)
def test_only_the_visible_mount_counts(tmp_path, monkeypatch, directory, place):
    (tmp_path / "mounts").write_text(TABLE)
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "mounts")
    assert mounts.why_not_lasting(Path(directory)).partition(",")[0] == place


def test_nothing_is_assumed_without_a_table(tmp_path, monkeypatch):
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "absent")
    assert (mounts.why_not_lasting(tmp_path), mounts.is_local(tmp_path)) == ("", False)


@pytest.mark.parametrize(
    ("marked", "lasts"),
    [("layer/data/l1", True), ("layer/data", True), ("layer", True), ("layer/x", False), (".", False)],
)
def test_a_mark_counts_only_above_the_directory_and_on_its_mount(tmp_path, monkeypatch, marked, lasts):
    (tmp_path / "mounts").write_text(f"2 1 0:2 / / rw - ext4 x rw\n3 2 0:3 / {tmp_path}/layer rw - overlay x rw\n")
    monkeypatch.setattr(mounts, "MOUNTS", tmp_path / "mounts")
    (tmp_path / marked).mkdir(parents=True, exist_ok=True)
    (tmp_path / marked / ".redpaxos-lasting").touch()
    assert bool(mounts.why_not_lasting(tmp_path / "layer/data/l1")) != lasts
