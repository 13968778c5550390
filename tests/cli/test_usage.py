"""Help texts and usage errors: a usage error exits with 2, and prints one line that names the bad value."""

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.command_line import Redpaxos, said

HUGE = "9" * 23
# Python passes a byte of an argument that is not UTF-8 like this.
NOT_UTF_8 = "\udcff"
NO_SERVER = "redis://localhost:1"

MUTANTS = [
    (("propose", "x"), "--cluster"),
    (("propose", "--cluster", "c"), "VALUE"),
    (("propose", "{broken", "--cluster", "c"), "{broken looks like JSON, but is not valid"),
    (("propose", '{"a": 1', "--cluster", "c"), "use --string to send it as a string"),
    (("propose", " [1,", "--cluster", "c"), "use --string to send it as a string"),
    (("propose", '"42', "--cluster", "c"), "use --string to send it as a string"),
    (("decide", "colour", "{blue", "--cluster", "c"), "{blue looks like JSON, but is not valid"),
    (("decide", "colour", "--string", "--cluster", "c"), "--string need a VALUE"),
    (("propose", "x", "--cluster", "c", "--colour", "blue"), "--colour"),
    (("propose", "x", "--cluster", "c", "--redis", "http://example"), "http://example"),
    (("propose", "x", "--cluster", "c", "--timeout", "0"), "'0' is not a number of seconds above 0"),
    (("propose", "x", "--cluster", "c", "--timeout", "nan"), "'nan' is not a number of seconds"),
    (("propose", "x", "--cluster", "c", "--timeout", "inf"), "'inf' is not a number of seconds"),
    (
        ("propose", "x", "--cluster", "c", "--timeout", "1y"),
        (
            "'1y' is not a number of seconds above 0, or a duration such as 500ms, 10s, 5m, 2h, 30d or 1h30m; "
            "see redpaxos propose"
        ),
    ),
    (("propose", "x", "--cluster", "c", "--timeout", ""), "'' is not a number of seconds above 0"),
    (("propose", "x", "--cluster", "c", "-o", "xml"), "xml"),
    (("propose", "x", "--cluster", "c", "--secret-file", "/nowhere"), "/nowhere"),
    (("decide", "colour", "--cluster", "c", "--mine"), "--mine"),
    (("decide", "", "blue", "--cluster", "c"), "1 to 128 characters"),
    (("log", "show", "--cluster", "c", "--from", "0"), "0 is not a revision"),
    (
        ("log", "show", "--cluster", "c", "--from", "4611686018427387903"),
        "is not a revision: use 1 to 4611686018427387902",
    ),
    (("log", "tail", "--cluster", "c", "--from", HUGE), f"{HUGE} is not a revision"),
    (("log", "show", "--cluster", "c", "--node", NOT_UTF_8), "'\\udcff' is not UTF-8"),
    (("propose", "-5", "--cluster", "c"), "write -- before a value that begins with a dash"),
    (("sim", "run", "--jobs", "0"), "0 is not in the range"),
    (("propose", NOT_UTF_8, "--cluster", "c"), "VALUE: '\\udcff' is not UTF-8"),
    (("propose", "--string", NOT_UTF_8, "--cluster", "c"), "VALUE: '\\udcff' is not UTF-8"),
    (("propose", "x", "--cluster", "c", "--id", NOT_UTF_8), "'\\udcff' is not UTF-8"),
    (("propose", "x", "--cluster", "c", "--id", ""), "'--id': must not be empty"),
    (("decide", NOT_UTF_8, "--cluster", "c"), "'\\udcff' is not UTF-8"),
    (("decide", NOT_UTF_8, "blue", "--cluster", "c"), "'\\udcff' is not UTF-8"),
    (("kv", "get", NOT_UTF_8, "--cluster", "c"), "'\\udcff' is not UTF-8"),
    (("kv", "cas", "k", "v", "--cluster", "c", "--revision", "-1"), "-1 is not a revision: use 0 to"),
    (("kv", "cas", "k", "v", "--cluster", "c", "--revision", HUGE), f"{HUGE} is not a revision"),
    (("kv", "watch", "--cluster", "c", "--from-revision", HUGE), f"{HUGE} is not a revision"),
    (("kv", "txn", f'{{"if": [["version", "k", ">", {HUGE}]]}}', "--cluster", "c"), "is not a condition"),
    (("lead", "transfer", NOT_UTF_8, "--cluster", "c"), "'\\udcff' is not UTF-8"),
    (("node", "run", "n1", "--cluster", "c", "--members", "n1", "--priority", HUGE), f"{HUGE} is not in the range"),
    (("status", "--cluster", "c", "--check"), "add --node NAME or set REDPAXOS_NAME"),
    (("node", "run", "n1", "--cluster", "c"), "--members"),
    (("node", "run", "n9", "--cluster", "c", "--members", "n1,n2"), "n9 is not among the members n1,n2"),
    (("node", "run", "n1", "--cluster", "c", "--members", "n1,n1"), "name a node twice"),
    (("node", "run", "n1", "--cluster", "c", "--members", "n1", "--roles", "king"), "king"),
    (
        ("node", "run", "n1", "--cluster", "c", "--members", "n1", "--machines", "votes"),
        "'votes' is not NAME=MODULE:CLASS",
    ),
    (
        ("node", "run", "n1", "--cluster", "c", "--members", "n1", "--machines", "votes=no_such:Tally"),
        "No module named 'no_such'",
    ),
    (
        ("node", "run", "n1", "--cluster", "c", "--members", "n1", "--machines", "votes=json:Tally"),
        "json:Tally cannot be imported",
    ),
    (("node", "run", "n1", "--cluster", "c", "--members", "n1", "--machines", "=json:loads"), "has 1 to"),
    (
        ("node", "run", "n1", "--cluster", "c", "--members", "n1", "--machines", "votes=json:loads"),
        "json:loads is not a state machine",
    ),
    (
        ("node", "run", "n1", "--cluster", "c", "--members", "n1", "--machines", "votes=json:JSONEncoder"),
        "needs the methods execute, query",
    ),
    (("node", "run", "a b", "--cluster", "c", "--members", "n1"), "'a b' is not a valid name"),
    (("status", "--cluster", "a b", "--redis", NO_SERVER), "cluster 'a b' is not a valid name"),
    (("node", "run", "n1", "--cluster", "c", "--members", "n1", "--data-dir", "/dev/null/x"), "/dev/null/x"),
    (("node", "run", "n1", "--cluster", "c", "--members", "n1", "--data-dir", ""), "--data-dir: must not be empty"),
    (("sim", "run", "--runs", "1", "--resume", "/dev/null/x.json"), "cannot use /dev/null/x.json"),
    (("demo", "--in-process"), "No such option"),
    (("juggle",), "No such command 'juggle'; see redpaxos --help"),
    (("stat",), "Did you mean 'status'? See redpaxos --help"),
]

BAD_FILES = [
    ('colour = "blue"', "unknown key 'colour'"),
    ("members = 3", "members = 3"),
    ("redis = true", "redis = True"),
    ("settings = 1", "[settings]"),
    ("[settings]\nheartbeat = 1", "unknown key 'heartbeat'"),
    ('[settings]\nheartbeat_seconds = "fast"', "heartbeat_seconds = 'fast'"),
    ("[settings]\nheartbeat_seconds = -1", "heartbeat_seconds must be above 0"),
    ("[settings]\nretry_seconds = nan", "retry_seconds must be above 0, found nan"),
    ("[settings]\nretry_seconds = inf", "retry_seconds must be at most 86400, found inf"),
    ("[settings]\nvalue_bytes = 16777216", "value_bytes, batch_bytes and page_bytes must be at most 8388608 together"),
    ("cluster = ", "not TOML"),
    ("timeout = 10s", "at line 1, column 13"),
    ('timeout = "soon"', "timeout must be a number, or a duration"),
]


@pytest.mark.parametrize(
    ("arguments", "expected"), MUTANTS, ids=[ascii(" ".join(arguments)) for arguments, _ in MUTANTS]
)
def test_a_usage_error_prints_one_line_that_names_it_and_exits_with_2(
    redpaxos: Redpaxos, arguments: tuple[str, ...], expected: str
) -> None:
    result = redpaxos(*arguments)
    assert result.exit_code == 2
    assert expected in said(result)


@pytest.mark.parametrize(("content", "expected"), BAD_FILES, ids=[expected for _, expected in BAD_FILES])
def test_a_bad_configuration_file_is_one_line_that_names_it(
    redpaxos: Redpaxos, tmp_path: Path, content: str, expected: str
) -> None:
    file = tmp_path / "redpaxos.toml"
    file.write_text(content)
    result = redpaxos("status", "--cluster", "c", "--config", str(file))
    assert result.exit_code == 2
    assert expected in said(result)
    assert str(file) in said(result)


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ("priority = 1000", "priority = 1000: 1000 is not in the range"),
        ('storage = "postgres"', "storage = 'postgres': 'postgres' is not one of"),
        ('machines = ["votes"]', "machines = 'votes': 'votes' is not NAME=MODULE:CLASS"),
        ('output = "xml"', "output = 'xml': 'xml' is not one of"),
    ],
)
def test_an_invalid_value_in_the_configuration_file_is_named_with_its_file_and_key(
    redpaxos: Redpaxos, tmp_path: Path, content: str, expected: str
) -> None:
    file = tmp_path / "redpaxos.toml"
    file.write_text(content)
    result = redpaxos("node", "run", "n1", "--cluster", "c", "--members", "n1", "--config", str(file))
    assert result.exit_code == 2
    assert f"redpaxos: {file}: {expected}" in said(result)


def test_an_invalid_environment_variable_is_not_blamed_on_the_file(redpaxos: Redpaxos, tmp_path: Path) -> None:
    file = tmp_path / "redpaxos.toml"
    file.write_text("priority = 2")
    command = ("node", "run", "n1", "--cluster", "c", "--members", "n1", "--config", str(file))
    assert "Invalid value for '--priority' (env var: 'REDPAXOS_PRIORITY')" in said(
        redpaxos(*command, env={"REDPAXOS_PRIORITY": "-1"})
    )


def test_a_missing_configuration_file_is_named(redpaxos: Redpaxos) -> None:
    result = redpaxos("status", env={"REDPAXOS_CONFIG": "/nowhere.toml"})
    assert result.exit_code == 2
    assert "/nowhere.toml: No such file" in said(result)


def test_the_command_line_wins_over_the_environment_and_the_environment_over_the_file(
    redpaxos: Redpaxos, tmp_path: Path
) -> None:
    file = tmp_path / "redpaxos.toml"
    file.write_text('cluster = "c"\nredis = "redis://localhost:1"\n')
    config, environment, flag = (
        ("--config", str(file)),
        {"REDPAXOS_REDIS": "redis://localhost:2"},
        ("--redis", "redis://localhost:3"),
    )
    assert "localhost:1" in said(redpaxos("status", *config))
    assert "localhost:2" in said(redpaxos("status", *config, env=environment))
    assert "localhost:3" in said(redpaxos("status", *config, *flag, env=environment))


def test_names_in_the_file_can_be_a_list_or_separated_by_commas(redpaxos: Redpaxos, tmp_path: Path) -> None:
    for members in ('["n2", "n3"]', '"n2,n3"'):
        file = tmp_path / "redpaxos.toml"
        file.write_text(f'name = "n1"\ncluster = "c"\nmembers = {members}\n')
        assert "n1 is not among the members n2,n3" in said(redpaxos("node", "run", "--config", str(file)))


def test_a_directory_of_another_user_is_one_line_that_names_it(
    redpaxos: Redpaxos, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: Path) -> bool:
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    monkeypatch.setattr(Path, "exists", refuse)
    for roles in ("acceptor", "learner"):
        started = redpaxos(
            "node", "run", "n1", "--cluster", "c", "--members", "n1", "--roles", roles, "--data-dir", "/theirs"
        )
        assert "cannot use /theirs: Permission denied" in said(started)


@pytest.mark.parametrize(
    ("number", "exit_code"), [(errno.EIO, 1), (errno.ENOSPC, 1), (errno.EROFS, 1), (errno.EACCES, 2)]
)
def test_a_disk_failure_while_the_node_opens_its_directory_is_not_a_usage_error(
    redpaxos: Redpaxos, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, number: int, exit_code: int
) -> None:
    def fail(directory: Path) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr("redpaxos.node.stores.create_directory", fail)
    started = redpaxos("node", "run", "n1", "--cluster", "c", "--members", "n1", "--data-dir", str(tmp_path))
    assert started.exit_code == exit_code
    assert started.stderr.endswith(f"cannot use {tmp_path}: {os.strerror(number)}\n")


def test_an_unreachable_redis_is_exit_code_4(redpaxos: Redpaxos) -> None:
    for command in (
        ("propose", "x"),
        ("decide", "colour"),
        ("log", "show"),
        ("status",),
        ("status", "--check", "--name", "n1"),
    ):
        result = redpaxos(*command, "--cluster", "c", "--redis", NO_SERVER)
        assert result.exit_code == 4, command
        assert "localhost:1" in said(result)


def test_a_very_long_timeout_does_not_overflow_a_clock(redpaxos: Redpaxos) -> None:
    assert "Connection refused" in said(
        redpaxos("status", "--cluster", "c", "--redis", NO_SERVER, "--timeout", "1e300")
    )


def test_the_name_of_a_node_in_the_file_is_not_used_for_a_decree(redpaxos: Redpaxos, tmp_path: Path) -> None:
    file = tmp_path / "redpaxos.toml"
    file.write_text('name = "n1"\ncluster = "c"\n')
    assert "Missing argument 'NAME'" in said(redpaxos("decide", "--config", str(file)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "code"), [(("decide",), 2), (("status", "--cluster", "c", "--redis", NO_SERVER), 4)]
)
@pytest.mark.needs("Linux")
def test_the_exit_code_is_the_same_if_standard_error_cannot_be_written(arguments: tuple[str, ...], code: int) -> None:
    with Path("/dev/full").open("w") as full:
        assert (
            subprocess.run([sys.executable, "-m", "redpaxos", *arguments], stderr=full, check=False).returncode == code
        )


def test_help_and_version_are_printed(redpaxos: Redpaxos) -> None:
    for command in ((), ("node", "run"), ("propose",), ("decide",), ("log", "tail"), ("status",), ("demo",)):
        result = redpaxos(*command, "--help")
        assert result.exit_code == 0
        assert "Usage: redpaxos" in result.stdout
    assert redpaxos("--version").stdout.startswith("redpaxos ")
    assert redpaxos().exit_code == 2


@pytest.mark.parametrize(
    "group", ["", "actor", "node", "log", "kv", "lock", "lead", "member", "quota", "once", "decree", "sim"]
)
def test_no_command_in_a_list_is_cut_off_in_80_columns(redpaxos: Redpaxos, group: str) -> None:
    listed = redpaxos(*group.split(), "--help", terminal_width=80).stdout.partition(
        "Commands:" if group else "Run Paxos:"
    )[2]
    assert listed
    assert "..." not in listed


def test_help_imports_no_slow_modules() -> None:
    check = (
        "import sys, redpaxos.cli; print([name for name in ('redis', "
        "'pykka', 'rich', 'msgspec') if name in sys.modules])"
    )
    printed = subprocess.run([sys.executable, "-c", check], capture_output=True, text=True, check=True).stdout
    assert printed.strip() == "[]"


@pytest.mark.needs("Linux")
def test_output_to_a_full_disk_is_one_line_and_exit_code_74() -> None:
    with Path("/dev/full").open("wb") as full:
        ran = subprocess.run(
            [sys.executable, "-m", "redpaxos", "--version"], stdout=full, stderr=subprocess.PIPE, check=False
        )
    assert ran.returncode == 74
    assert (
        ran.stderr.decode()
        == "redpaxos: cannot write the output: No space left on device; the request may have been done\n"
    )


@pytest.mark.parametrize(
    ("command", "code"),
    [("propose x --cluster c --redis redis://localhost:1", 4), ("sim replay", 0)],
    ids=["failure", "answer"],
)
@pytest.mark.parametrize("closed", [">&-", "<&- >&- 2>&-"])
@pytest.mark.slow
def test_a_closed_standard_stream_does_not_change_the_exit_code(command: str, code: int, closed: str) -> None:
    ran = subprocess.run(
        ["sh", "-c", f'"$0" -m redpaxos {command} {closed}', sys.executable], capture_output=True, check=False
    )
    assert (ran.returncode, ran.stdout) == (code, b"")
    assert b"Traceback" not in ran.stderr


def test_the_machines_variable_is_one_list_even_with_spaces(
    redpaxos: Redpaxos, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("REDPAXOS_MACHINES", "one=no_such:Tally, two=json:Tally")
    result = redpaxos("node", "run", "n1", "--cluster", "c", "--members", "n1")
    assert (result.exit_code, "No module named 'no_such'" in said(result)) == (2, True)
