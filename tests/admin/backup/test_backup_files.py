"""Backup files: accepted encodings, which files may be overwritten, and what an interrupted backup leaves behind."""

import io
import os
import signal
import subprocess
import sys

import pytest
from msgspec.structs import replace

from redpaxos import NotDoneError, RejectedError
from redpaxos.admin.backup.file import BackupFile, DecreeRecord, EntryRecord, KeyRecord, Summary, write_file
from redpaxos.admin.backup.saving import check_replaceable
from tests.admin.backup.backup_samples import FORMAT_1, SAVED
from tests.helpers.command_line import DEADLINE_SECONDS, said

ONE, OTHER = "1" * 16, "2" * 16

# The command, with a backup that reports when it starts writing, and then waits for input.
HELD_BACKUP = """
import os, sys
from redpaxos.admin.backup import directories, file
from redpaxos.cli import cli

def records():
    yield file.Summary()
    print(flush=True)
    os.read(0, 1)

directories.back_up_directories = lambda _, cluster, path, **options: file.write_file(path, records())
cli(["backup", sys.argv[1], "--data-dir", ".", "--cluster", "held"])
"""


def content_of(backup):
    return (
        backup.checksum,
        backup.header,
        [list(backup.records(kind)) for kind in (KeyRecord, EntryRecord, DecreeRecord, Summary)],
    )


@pytest.mark.parametrize(
    "resave",
    [
        lambda whole: whole.replace(b"\n", b"\r\n"),
        lambda whole: whole.replace(b"\n", b"\r\n", 3),
        lambda whole: whole.replace(b"\n", b"\r\r\n"),
        lambda whole: whole.replace(b"\n", b"\r"),
        lambda whole: whole + b"\n",
        lambda whole: whole.rstrip(),
        lambda whole: whole.decode().encode("utf-8-sig"),
        lambda whole: whole.decode().replace("\n", "\r\n").encode("utf-16"),
    ],
)
def test_a_file_is_read_however_it_was_saved(resave):
    assert content_of(BackupFile(io.BytesIO(resave(FORMAT_1.read_bytes())))) == content_of(SAVED)


def test_a_key_keeps_characters_that_look_like_line_endings(tmp_path):
    key = KeyRecord("\ufeff a\r\nb\u2028\x85 ", b"\r\n", 1, 1, 1)
    write_file(tmp_path / "file", [SAVED.header, key, Summary()])
    with (tmp_path / "file").open("rb") as file:
        assert list(BackupFile(file).records(KeyRecord)) == [key]


def test_a_file_is_read_from_a_pipe():
    out, into = os.pipe()
    os.write(into, FORMAT_1.read_bytes())
    os.close(into)
    with os.fdopen(out, "rb") as pipe:
        assert content_of(BackupFile(pipe)) == content_of(SAVED)


@pytest.mark.parametrize(
    ("spoil", "text"),
    [
        (lambda whole: b"", "is not a backup"),
        (lambda whole: whole[:-20], "cannot be read"),
        (lambda whole: whole[: whole.rindex(b"{")], "without a checksum"),
        (lambda whole: whole.replace(b"db-7", b"db-8"), "checksum does not match"),
        (lambda whole: whole * 2, "checksum does not match"),
        (lambda whole: whole.replace(b'"format":1,"release":2', b'"format":4,"release":9'), "written by release 9"),
    ],
)
def test_a_bad_file_is_rejected_before_any_node_is_contacted(redpaxos, tmp_path, spoil, text):
    (tmp_path / "bad").write_bytes(spoil(FORMAT_1.read_bytes()))
    result = redpaxos("restore", str(tmp_path / "bad"), "--cluster", "none", "--redis", f"unix://{tmp_path}/none")
    assert (result.exit_code, text in said(result)) == (3, True)


def test_a_failed_backup_keeps_the_previous_file(tmp_path):
    def records():
        yield Summary()
        raise OSError(28, "No space left on device")

    (tmp_path / "file").write_text("former")
    with pytest.raises(NotDoneError, match="No space"):
        write_file(tmp_path / "file", records())
    assert [file.read_text() for file in tmp_path.iterdir()] == ["former"]


@pytest.mark.parametrize(
    ("former", "new", "why"),
    [
        ({"cluster_id": ONE}, {"cluster_id": OTHER, "key_revision": 99, "slot": 99}, "another cluster"),
        ({"cluster_id": ONE}, {}, "this one has none"),
        ({"cluster_id": ONE, "slot": 41}, {"cluster_id": ONE}, "slot 41"),
        ({"cluster": "other"}, {}, "cluster 'other'"),
        ({"key_revision": 13}, {"cluster_id": ONE}, "key revision 13"),
        ({"log_revision": 8}, {"key_revision": 99}, "log revision 8"),
        ({"format": 4}, {}, "format 4"),
        ({"format": 2, "machines": ("bank",)}, {}, "state machine .bank."),
    ],
)
def test_a_newer_file_or_one_from_another_history_is_kept(tmp_path, former, new, why):
    write_file(tmp_path / "file", [replace(SAVED.header, **former), SAVED.summary])
    with pytest.raises(RejectedError, match=f"is kept, because .*{why}"):
        check_replaceable(tmp_path / "file", replace(SAVED.header, **new), SAVED.summary)


def test_a_file_with_more_decrees_is_newer():
    with pytest.raises(RejectedError, match="it has 3 decrees, and the new backup only 0"):
        check_replaceable(FORMAT_1, SAVED.header, Summary())


@pytest.mark.parametrize("length", [0, 300, None])
def test_an_empty_file_or_an_older_backup_without_an_id_is_replaced_even_if_truncated(tmp_path, length):
    (file := tmp_path / "file").write_bytes(FORMAT_1.read_bytes()[:length])
    header = replace(SAVED.header, cluster_id=ONE)
    write_file(file, [header, SAVED.summary], lambda: check_replaceable(file, header, SAVED.summary))
    assert ONE in file.read_text()


def test_a_file_that_is_not_a_backup_is_kept_even_if_it_appears_meanwhile(tmp_path):
    def records():
        yield SAVED.header
        file.write_bytes(b"\x1f\x8b compressed")

    file = tmp_path / "file"
    with pytest.raises(RejectedError, match="is kept, because it is not a backup"):
        write_file(file, records(), lambda: check_replaceable(file, SAVED.header, SAVED.summary))
    assert [left.read_bytes() for left in tmp_path.iterdir()] == [b"\x1f\x8b compressed"]


@pytest.mark.processes
@pytest.mark.parametrize(("how", "left_count"), [(signal.SIGTERM, 0), (signal.SIGKILL, 1)])
@pytest.mark.slow
def test_a_partial_file_is_removed_by_the_interrupted_backup_or_the_next_one(tmp_path, how, left_count):
    """Starts a process."""
    command = [sys.executable, "-c", HELD_BACKUP, str(tmp_path / "held")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as held:
        assert held.stdout.readline()
        write_file(tmp_path / "other", [])
        assert len(list(tmp_path.glob(".*.partial"))) == 1, "the part of a running backup stays"
        held.send_signal(how)
        held.stdin.close()
        assert held.wait(DEADLINE_SECONDS) == -how
    assert len(list(tmp_path.glob(".*.partial"))) == left_count
    write_file(tmp_path / "other", [])
    assert list(tmp_path.iterdir()) == [tmp_path / "other"]
