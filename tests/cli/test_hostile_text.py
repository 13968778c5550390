"""Oversized or malformed input gets a one-line error, and text from clients cannot control the terminal."""

import io
import json
import logging
import sys
import tracemalloc

import pytest

from redpaxos.admin.backup.file import BackupFile
from redpaxos.cli.commands.kv import _parse
from redpaxos.cli.logs import FoldingHandler
from redpaxos.cli.output import print_json, print_line, print_raw
from redpaxos.errors import RejectedError
from redpaxos.kv import Put
from redpaxos.rpc.arguments import checked_id, to_json
from redpaxos.rpc.kv_messages import checked_value
from tests.helpers.command_line import lines_of, said

MIB = 1024 * 1024
HOSTILE = "job\x1b]0;title\x07\x9b\nredpaxos: forged"
ESCAPED = r"job\x1b]0;title\x07\x9b\x0aredpaxos: forged"


class Endless(io.RawIOBase):
    """A pipe that fails the test if more than `most` bytes are read from it."""

    def __init__(self, most):
        self.left = most

    def readable(self):
        return True

    def readinto(self, buffer):
        self.left -= len(buffer)
        assert self.left >= 0
        buffer[:] = b"y" * len(buffer)
        return len(buffer)


@pytest.mark.parametrize("command", ["kv put k -", "kv cas k - --revision 0", "kv txn -", "propose -", "decide name -"])
@pytest.mark.slow
def test_endless_input_is_refused_while_it_is_read(redpaxos, command):
    result = redpaxos(*command.split(), "--cluster", "c", input=io.BufferedReader(Endless(65 * MIB)))
    assert result.exit_code == 3
    assert "standard input is too large: a value has at most 1048576 bytes" in said(result)


@pytest.mark.parametrize("command", ["status --cluster c --config", "status --cluster c --secret-file"])
def test_an_endless_file_is_refused_while_it_is_read(redpaxos, command):
    result = redpaxos(*command.split(), "/dev/zero")
    assert result.exit_code == 2
    assert "/dev/zero: it is larger than 64 MiB" in said(result)


EMOJI = "😀".encode()  # One of them makes Python keep four bytes for each character.
LARGE = {
    "JSON behind a comment": ("propose -", b"// export\n[", b"[],", b"[]]", 2, "looks like JSON"),
    "broken JSON": ("propose -", b"[", b"[],", b"]", 2, "looks like JSON"),
    "JSON": ("propose -", b"[", b"[],", b"[]]", 3, "a value has at most"),
    "a string": ("propose --string -", EMOJI, b"xyz", b"", 3, "a value has at most"),
    "many operations": ("kv txn -", b'{"then":[', b"[],", b"[]]}", 2, "at most 128 entries"),
    "operations behind a comment": ("kv txn -", b'// export\n{"then":[', b"[],", b"[]]}", 2, "not JSON"),
    "a long operation": ("kv txn -", b'{"then":[["put","k","' + EMOJI, b"xyz", b'"]]}', 3, "a value has at most"),
    "a plan": ("sim replay --plan FILE", b"[", b"[],", b"]", 2, "is not a plan"),
    "a configuration": ("status --config FILE", b"a = [", b"[],", b"]", 2, "larger than 1 MiB"),
    "a backup": ("restore FILE", b'["' + EMOJI, b"xyz", b'"]', 3, "is not a backup"),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", LARGE)
def test_rejecting_a_large_input_uses_only_a_few_times_its_size_in_memory(redpaxos, tmp_path, kind):
    command, first, repeated, last, code, words = LARGE[kind]
    content = first + repeated * (10 * MIB) + last + b"\n"
    (file := tmp_path / "large").write_bytes(content)
    arguments = [word.replace("FILE", str(file)) for word in command.split()]
    options = {"input": content, "env": {"REDPAXOS_CLUSTER": "c", "REDPAXOS_REDIS": f"unix://{tmp_path}/none"}}
    tracemalloc.start()
    try:
        result = redpaxos(*arguments, **options)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (result.exit_code, words in said(result)) == (code, True), said(result)
    assert peak_bytes < 4 * len(content)


def test_a_transaction_with_too_many_words_is_refused_by_their_count(redpaxos):
    result = redpaxos("kv", "txn", "-", "--cluster", "c", input='{"then":[' + "[]," * 100_001 + "[]]}")
    assert "over 100000 words, but a list may have at most 128 entries" in said(result)


def test_a_string_too_large_for_any_cluster_is_rejected_before_it_is_encoded():
    with pytest.raises(RejectedError, match="the value has more than 9437184 bytes"):
        to_json("x" * 9 * MIB)


def test_commas_in_a_value_do_not_count_as_transaction_words():
    value = '",' * 200_000
    assert _parse(json.dumps({"then": [["put", "k", value]]}).encode()) == ([], [Put("k", value.encode())], [])


def test_a_pipe_that_is_not_a_backup_is_rejected_by_its_header():
    with pytest.raises(RejectedError, match="is not a backup file"):
        BackupFile(io.BufferedReader(Endless(2 * MIB)))


@pytest.mark.parametrize(
    "command",
    [
        ("propose", "{LARGE"),
        ("propose", "x", "--timeout", "LARGE"),
        ("kv", "txn", '{"LARGE": []}'),
        ("kv", "txn", '{"if": [["LARGE"]]}'),
        ("kv", "txn", '{"then": [["LARGE"]]}'),
        ("kv", "get", "LARGE\udcff"),
    ],
    ids=ascii,
)
def test_a_message_echoes_little_of_a_large_input(redpaxos, command):
    result = redpaxos(*(word.replace("LARGE", "x" * 100_000) for word in command), "--cluster", "c")
    assert result.exit_code == 2
    assert len(said(result)) < 700


@pytest.mark.parametrize(
    "command", [("propose", r'"so nice \ud83d"'), ("kv", "txn", r'{"then": [["put", "k", "\ud83d"]]}')]
)
def test_the_command_line_reports_an_unpaired_surrogate(redpaxos, command):
    assert "is a lone surrogate, such as half of an emoji" in said(redpaxos(*command, "--cluster", "c"))


@pytest.mark.parametrize("check", [to_json, checked_value, checked_id])
def test_the_client_reports_an_unpaired_surrogate(check):
    with pytest.raises(RejectedError, match=r"\\ud83d at character \d+ is a lone surrogate"):
        check("so nice \ud83d")


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("{,}", "unexpected ',}' at line 1, column 2"),
        ("[]", "expected an object"),
        ('{"seed": "x"}', 'seed cannot be "x"'),
    ],
)
def test_a_broken_plan_is_rejected_with_its_position_or_field(redpaxos, tmp_path, content, cause):
    (tmp_path / "plan").write_text(content, encoding="utf-8-sig")
    assert cause in said(redpaxos("sim", "replay", "--plan", str(tmp_path / "plan")))


@pytest.mark.server
def test_names_and_ids_are_escaped_in_text_and_unchanged_in_json(cluster):
    for command in (
        ("decide", HOSTILE, "1", "--id", HOSTILE),
        ("decide", HOSTILE, "2", "--mine"),
        ("decree", "list"),
        ("kv", "get", HOSTILE),
        ("kv", "txn", json.dumps({"then": [["put", HOSTILE, HOSTILE], ["get", HOSTILE]]})),
        ("kv", "cas", HOSTILE, "1", "--revision", "0"),
    ):
        printed = cluster(*command).output
        assert ESCAPED in printed
        assert printed.replace("\n", "").isprintable()
    assert lines_of(cluster("decide", HOSTILE, "-o", "json"))[0]["id"] == HOSTILE
    assert cluster("kv", "get", HOSTILE).stdout_bytes == HOSTILE.encode() + b"\n"


def test_a_terminal_gets_escapes_even_in_a_raw_value_and_in_json(capsys, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    print_raw(b"one\r\n\ttwo\x1b[2J\xff", ends_line=False)
    assert capsys.readouterr().out == "one\n\ttwo\\x1b[2J\\xff\n"
    print_json(HOSTILE)
    printed = capsys.readouterr().out.rstrip()
    assert printed.isprintable()
    assert json.loads(printed) == HOSTILE


def test_a_character_that_the_locale_lacks_is_escaped(monkeypatch):
    written = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(written, "latin-1"))
    print_line("so nice 😀")
    assert written.getvalue() == b"so nice \\U0001f600\n"


def test_a_log_record_is_one_line_without_control_characters():
    log = io.StringIO()
    FoldingHandler(log).handle(logging.makeLogRecord({"msg": "of %s", "args": (HOSTILE,), "levelno": logging.INFO}))
    assert log.getvalue().endswith(f"of {ESCAPED}\n")
