"""`propose --lines` imports a file once, however often it is stopped, and `--if-last-revision` guards an append."""

import bz2
import gzip
import json
import lzma
import os
import pty
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from redpaxos.cli.json_lines import LineError, read_values
from redpaxos.protocol.settings import Settings
from redpaxos.rpc.survey import Limits
from redpaxos.testing import LocalCluster
from tests.helpers.command_line import Redpaxos, said
from tests.helpers.producers import EXPIRING, await_expiry
from tests.helpers.servers import RedisServer

TEXT = '{"name": "Zoë"}\n"a\u2028b"\n12345678901234567890.0\n'


@pytest.fixture
def nodes(redis_server: RedisServer) -> Iterator[LocalCluster]:
    with LocalCluster(redis_server.unix_url) as running:
        yield running


@pytest.fixture
def arguments(nodes: LocalCluster, redis_server: RedisServer) -> list[str]:
    return ["propose", "--cluster", nodes.name, "--redis", redis_server.unix_url]


@pytest.fixture
def propose(redpaxos: Redpaxos, arguments: list[str]) -> Redpaxos:
    return partial(redpaxos, *arguments)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "orders.jsonl"


def values_in(nodes: LocalCluster) -> list[Any]:
    return [entry.value for entry in nodes.connect().log()]


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode(),
        TEXT.rstrip().encode("utf-8-sig"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        TEXT.replace("\n", " \n\n\t\n\ufeff").encode(),
        TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
    ],
)
def test_encodings_line_ends_and_blank_lines_give_the_same_values(file: Path, content: bytes) -> None:
    file.write_bytes(content)
    with file.open("rb") as stream:
        assert [bytes(value) for _, value in read_values(stream)] == TEXT.encode().splitlines()


@pytest.mark.parametrize("line", [b"hello", b"{", b"1 2", b"NaN", b'"\xe9"', b"1\0", b"[" * 200 + b"]" * 200])
def test_a_bad_line_is_named_by_its_number(file: Path, line: bytes) -> None:
    file.write_bytes(b"1\r\n\r\n" + line + b"\r\n4\r\n")
    with file.open("rb") as stream, pytest.raises(LineError, match=r"^line 3\b"):
        list(read_values(stream))


@pytest.mark.server
def test_a_repeated_import_appends_only_new_lines(propose: Redpaxos, nodes: LocalCluster, file: Path) -> None:
    file.write_text("1\n1\n")
    first = propose("--lines", str(file))
    assert (first.exit_code, first.stdout, first.stderr) == (0, "appended 2 values; the last is at revision 2\n", "")
    file.write_bytes("1\r\n\r\n1\r\n3".encode("utf-8-sig"))
    summary = json.loads(propose("--lines", str(file), "-o", "json").stdout)
    assert summary == {"id": "orders.jsonl", "appended": 1, "skipped": 2, "first_revision": 1, "last_revision": 3}
    assert values_in(nodes) == [1, 1, 3]


@pytest.mark.server
def test_a_changed_line_stops_the_import(propose: Redpaxos, nodes: LocalCluster, file: Path) -> None:
    file.write_text("1\n2\n3\n")
    propose("--lines", str(file))
    file.write_text("1\n\n7\n3\n4\n")
    result = propose("--lines", str(file))
    assert result.exit_code == 3
    assert "line 3 differs from revision 2" in said(result)
    assert propose("--lines", str(file), "--id", "second").exit_code == 0
    assert values_in(nodes) == [1, 2, 3, 1, 7, 3, 4]


@pytest.mark.server
def test_a_file_is_checked_first_and_a_stream_stops_at_its_bad_line(
    propose: Redpaxos, nodes: LocalCluster, file: Path
) -> None:
    file.write_text("1\n{\n3\n")
    assert "line 2" in said(propose("--lines", str(file)))
    assert values_in(nodes) == []
    result = propose("--lines", "-", input="1\n{\n3\n")
    announcement, failure = result.stderr.splitlines()
    assert (result.exit_code, values_in(nodes)) == (2, [1])
    assert "line 2" in failure
    assert propose("--lines", "-", "--id", announcement.split()[-1], input="1\n2\n3\n").exit_code == 0
    assert values_in(nodes) == [1, 2, 3]


@pytest.mark.slow
@pytest.mark.server
def test_a_line_that_the_nodes_reject_is_named(propose: Redpaxos, nodes: LocalCluster, file: Path) -> None:
    file.write_text(f'1\n"{"x" * 1_100_000}"\n3\n')
    result = propose("--lines", str(file))
    assert (result.exit_code, values_in(nodes)) == (3, [])
    assert "line 2 has 1100002 bytes" in said(result)
    result = propose("--lines", "-", input=file.read_text())
    assert (result.exit_code, values_in(nodes)) == (3, [1])
    assert "stopped at line 2" in result.stderr


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.parametrize("is_reported", [True, False])
def test_the_size_limit_is_that_of_the_nodes(
    redpaxos: Redpaxos, redis_server: RedisServer, file: Path, monkeypatch: pytest.MonkeyPatch, is_reported: bool
) -> None:
    async def survey_of_old_nodes(_: object) -> Limits:
        return Limits(None, None)

    if not is_reported:
        monkeypatch.setattr("redpaxos.cli.line_import.survey", survey_of_old_nodes)
    with LocalCluster(redis_server.unix_url, settings=Settings(value_bytes=1_200_000)) as nodes:
        command = "propose", "--cluster", nodes.name, "--redis", redis_server.unix_url, "--lines", str(file)
        for size_bytes, exit_code, count in [(1_200_001, 3, 0), (1_200_000, 0, 2)]:
            file.write_text(f'1\n"{"x" * (size_bytes - 2)}"\n')
            assert (redpaxos(*command).exit_code, len(values_in(nodes))) == (exit_code, count)


@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (gzip.compress(b"1\n", mtime=0), "save it as"),
        (bz2.compress(b"1\n"), "save it as"),
        (lzma.compress(b"1\n"), "save it as"),
        ("1\r\n".encode("utf-16"), "line 1 has NUL bytes, like UTF-16"),
        ("1\r\n".encode("utf-16-le"), "line 1 has NUL bytes, like UTF-16"),
        (b"\n" + json.dumps([{"a": 1}, {"a": 2}], indent=2).encode(), "JSON array"),
        (b'[{"a": 1},\n{"a": 2}]', "JSON array"),
    ],
    ids=["gzip", "bzip2", "xz", "UTF-16", "unmarked UTF-16", "indented", "wrapped"],
)
def test_a_file_of_another_format_gets_advice(redpaxos: Redpaxos, file: Path, content: bytes, advice: str) -> None:
    file.write_bytes(content)
    result = redpaxos("propose", "--cluster", "none", "--redis", "unix:///nonexistent", "--lines", str(file))
    assert result.exit_code == 2
    assert advice in said(result)


@pytest.mark.server
@pytest.mark.parametrize("is_pipe", [False, True])
def test_an_array_and_an_export_are_refused(propose: Redpaxos, nodes: LocalCluster, file: Path, is_pipe: bool) -> None:
    export = json.dumps({"revision": 1, "ballot": [1, "n1"], "stream": "orders", "value": 1})
    for content, advice in {"[1, 2]\n\n": "jq -c", f"{export}\n{export}\n": "log import"}.items():
        file.write_text(content)
        result = propose("--lines", "-", input=content) if is_pipe else propose("--lines", str(file))
        assert (result.exit_code, values_in(nodes)) == (2, [])
        assert advice in result.stderr


@pytest.mark.server
def test_the_advice_to_resume_is_quoted_for_a_shell(propose: Redpaxos) -> None:
    result = propose("--lines", "-", "--id", "orders (1).jsonl", input="1\n{\n")
    assert "--id 'orders (1).jsonl' to resume" in result.stderr


@pytest.mark.server
def test_lines_may_be_arrays(propose: Redpaxos, nodes: LocalCluster, file: Path) -> None:
    file.write_text("[1, 2]\n[3]\n")
    assert propose("--lines", str(file)).stderr == ""
    assert values_in(nodes) == [[1, 2], [3]]


@pytest.mark.server
def test_a_changed_or_missing_line_is_noticed_after_a_trim(propose: Redpaxos, nodes: LocalCluster, file: Path) -> None:
    client = nodes.connect()
    client.propose_many([1, 2, 3, 4], id="orders.jsonl#1")
    client.trim(5)
    for text, exit_code, message in [("1\n7\n3\n4\n5\n", 3, "one of the lines 2 to 4"), ("1\n7\n", 5, "from line 2")]:
        file.write_text(text)
        result = propose("--lines", str(file))
        assert (result.exit_code, client.end_revision()) == (exit_code, 5)
        assert message in said(result)


@pytest.mark.slow
@pytest.mark.server
def test_an_import_skips_lines_whose_ids_have_expired(
    redpaxos: Redpaxos, redis_server: RedisServer, file: Path
) -> None:
    with LocalCluster(redis_server.unix_url, settings=EXPIRING) as nodes:
        command = "propose", "--cluster", nodes.name, "--redis", redis_server.unix_url, "--lines", str(file)
        client = nodes.connect()
        file.write_text("1\n2\n3\n")
        with client.producer(id=file.name) as producer:  # It keeps the id in use, however slow the machine is.
            producer.resume()
            redpaxos(*command)
            await_expiry(client, f"{file.name}#1")
            file.write_text("1\n2\n3\n4\n")
            summary = json.loads(redpaxos(*command, "-o", "json").stdout)
        assert (summary["skipped"], summary["appended"], summary["last_revision"]) == (3, 1, 4)


@pytest.mark.slow
@pytest.mark.server
def test_an_import_from_an_idle_pipe_exits_when_a_line_fails(arguments: list[str]) -> None:
    command = [sys.executable, "-m", "redpaxos", *arguments, "--lines", "-", "--id", "a", "--if-last-revision", "9"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as process:
        process.stdin.write(b"1\n")
        assert process.wait(120) == 3
        assert process.stderr.read().splitlines() == [
            b"redpaxos: stopped at line 1: conflict: the log's last revision is 0, not 9"
        ]


@pytest.mark.server
def test_a_conflict_exits_with_3(propose: Redpaxos, nodes: LocalCluster, file: Path) -> None:
    file.write_text("2\n3\n")
    assert propose("1", "--if-last-revision", "0").exit_code == 0
    for source in (["2"], ["--lines", str(file)]):
        result = propose(*source, "--if-last-revision", "0")
        assert result.exit_code == 3
        assert "last revision is 1, not 0" in said(result)
    assert propose("--lines", str(file), "--if-last-revision", "1").exit_code == 0
    assert values_in(nodes) == [1, 2, 3]


@pytest.mark.parametrize(
    "words", [[], ["1", "--lines", "-"], ["--lines", "missing"], ["--lines", "-", "--id", "x" * 101]]
)
def test_usage_errors_need_no_cluster(redpaxos: Redpaxos, words: list[str]) -> None:
    result = redpaxos("propose", "--cluster", "none", "--redis", "unix:///nonexistent", *words)
    assert result.exit_code == 2, said(result)


@pytest.mark.slow
@pytest.mark.server
def test_an_import_resumes_after_kills(arguments: list[str], nodes: LocalCluster, file: Path) -> None:
    file.write_text("".join(f"{number}\n" for number in range(30_000)))
    command = [sys.executable, "-m", "redpaxos", *arguments, "--lines", str(file)]
    client = nodes.connect(timeout=60)
    for _ in range(3):
        entries = client.log(client.end_revision(), follow=True)
        with subprocess.Popen(command) as process:
            next(entries)
            process.kill()
        entries.stop()
    assert client.end_revision() < 30_000
    subprocess.run(command, check=True, timeout=120)
    assert values_in(nodes) == list(range(30_000))


@pytest.mark.slow
@pytest.mark.server
def test_a_terminal_shows_a_progress_bar(arguments: list[str], file: Path) -> None:
    file.write_text("1\n2\n3\n")
    screen, terminal = pty.openpty()
    command = [sys.executable, "-m", "redpaxos", *arguments, "--lines", str(file)]
    shown = b""
    with (
        subprocess.Popen(command, stderr=terminal, env={**os.environ, "TERM": "xterm"}),
        open(screen, "rb", 0) as shows,
    ):
        os.close(terminal)
        with suppress(OSError):  # Linux reports the end of a terminal as an error.
            while part := shows.read(4096):
                shown += part
    assert b"3 of 3" in shown
