"""Text altered by Windows, spreadsheets and shells yields the intended value, or an error that names the cause."""

import io
import json
import os
from pathlib import Path

import pytest
from click import BadParameter

from redpaxos.cli.commands.kv import _bytes_of
from redpaxos.cli.input import value_of
from redpaxos.cli.options import FilePath, _read_secret
from redpaxos.config.options import read_config
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.messages.codec import Codec, Envelope
from tests.helpers.command_line import Redpaxos, said
from tests.helpers.logs import own_messages

ENCODINGS = ["utf-8", "utf-8-sig"]
WIDE_ENCODINGS = ["utf-16", "utf-16-le", "utf-16-be", "utf-32"]
LINE_ENDS = ["", "\n", "\r\n"]
CONFIG = 'cluster = "größe"\nmembers = ["n1", "n2"]\n\n[settings]\nheartbeat_seconds = 0.1\n'


def value(argument: str, sent: bytes = b"", *, as_string: bool = False) -> object:
    """Return the value that `redpaxos propose` would send, as a Python object."""
    read = value_of(argument, io.BytesIO(sent), as_string=as_string)
    return read if isinstance(read, str) else json.loads(bytes(read))


# ---- values ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("text", "meant"), [('{"größe": 1}', {"größe": 1}), ("größe", "größe"), ("42", 42)])
@pytest.mark.parametrize("line_end", LINE_ENDS)
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_the_same_text_is_the_same_value_however_it_is_saved(
    encoding: str, line_end: str, text: str, meant: object
) -> None:
    assert value("-", (text + line_end).encode(encoding)) == meant


@pytest.mark.parametrize("text", ["größe", '{"größe": 1}'])
def test_an_argument_has_the_value_of_the_file_that_the_shell_put_there(text: str) -> None:
    meant = value(text)
    # What "$(cat FILE)" leaves of a file with a byte order mark and Windows line endings.
    assert value(f"\ufeff{text}\r") == meant
    assert value(f"\ufeff\ufeff{text}") == meant


@pytest.mark.parametrize("text", ["", " ", "\r", "\ufeff"])
def test_an_empty_value_is_refused_unless_it_is_sent_as_a_string(text: str) -> None:
    for argument, sent in ((text, b""), ("-", text.encode())):
        with pytest.raises(BadParameter, match="it is empty: check the file or variable"):
            value(argument, sent)
        assert value(argument, sent, as_string=True) == text.strip("\r\ufeff")


@pytest.mark.parametrize("text", ["'{a:1}'", "\u00a0{a:1}", "\u200b[1", " \ufeff{}"])
def test_json_after_a_prefix_added_by_other_tools_is_not_a_string(text: str) -> None:
    with pytest.raises(BadParameter, match="looks like JSON, but is not valid"):
        value(text)


@pytest.mark.parametrize("text", ['// one\r\n// two\r\n{"host": "db-7"}', "```json\n[1, 2]\n```"])
def test_json_after_a_comment_or_in_a_code_fence_is_not_a_string(text: str) -> None:
    with pytest.raises(BadParameter, match="looks like JSON, but is not valid"):
        value("-", text.encode())
    assert value(text, as_string=True) == text


@pytest.mark.parametrize("text", ["#ff0000", "42 # main street", "```sh\nls\n```", "/*/*.py"])
def test_text_that_only_begins_like_a_comment_is_a_string(text: str) -> None:
    assert value(text) == text


@pytest.mark.parametrize("text", ["it's {fine}", "//server/share", "# A\n[link](there)", "a\n{b}", "{}".join("ab")])
def test_text_that_has_brackets_later_is_a_string(text: str) -> None:
    assert value(text) == value("-", text.encode()) == text


def test_an_empty_transaction_is_named(redpaxos: Redpaxos) -> None:
    assert "TRANSACTION: it is empty" in said(redpaxos("kv", "txn", "-", "--cluster", "c", input=""))


@pytest.mark.parametrize(
    ("sent", "cause"),
    [
        ("größe".encode("cp1252"), "line 1 is not UTF-8"),
        ("first\nthe größe".encode("latin-1"), "line 2 is not UTF-8"),
        *(("size".encode(encoding), "NUL bytes, like UTF-16: save it as UTF-8") for encoding in WIDE_ENCODINGS),
        ("размер".encode("utf-16"), "line 1 is not UTF-8"),
    ],
)
def test_text_in_another_encoding_is_rejected(sent: bytes, cause: str) -> None:
    with pytest.raises(BadParameter, match=cause):
        value("-", sent)


@pytest.mark.parametrize("command", [("decide", "{}", "db-7"), ("lock", "run", "{}", "true")], ids=" ".join)
@pytest.mark.parametrize("name", ["\ufeffprimary", "primary\r"])
def test_no_decree_or_lock_has_a_second_name_that_looks_the_same(
    redpaxos: Redpaxos, command: tuple[str, ...], name: str
) -> None:
    options = ("--cluster", "c", "--redis", "redis://localhost:1", "--timeout", "0.1")
    place = command.index("{}")
    result = redpaxos(*command[:place], *options, name, *command[place + 1 :])
    assert result.exit_code == 2
    assert "has a byte order mark or a Windows line end" in said(result)


def test_the_store_keeps_binary_data_and_drops_one_trailing_newline_of_text(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for sent, kept in (
        (b"5\r\n", b"5"),
        (b"5\n", b"5"),
        (b"5\n\n", b"5\n"),
        (b"\r", b"\r"),
        (b"\xff\r\n", b"\xff\r\n"),
    ):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(sent)))
        assert _bytes_of("-") == kept
    assert _bytes_of("5\r") == b"5"
    assert capsys.readouterr().err == ""
    assert _bytes_of("\ufeff5") == b"\xef\xbb\xbf5"
    assert "begins with a byte order mark, and is stored with it" in capsys.readouterr().err


# ---- the configuration file ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_the_configuration_file_is_the_same_however_it_is_saved(tmp_path: Path, encoding: str, line_end: str) -> None:
    file = tmp_path / "redpaxos.toml"
    file.write_bytes(CONFIG.replace("\n", line_end).encode(encoding))
    config = read_config(file)
    assert (config.cluster, config.members, config.settings.heartbeat_seconds) == ("größe", ["n1", "n2"], 0.1)


@pytest.mark.parametrize(
    ("encoding", "cause"),
    [("cp1252", "line 2 is not UTF-8"), *((encoding, "it has NUL bytes, like UTF-16") for encoding in WIDE_ENCODINGS)],
)
def test_a_configuration_file_in_another_encoding_is_refused_with_the_cause(tmp_path, encoding, cause):
    file = tmp_path / "redpaxos.toml"
    file.write_bytes(("# here\n" + CONFIG).encode(encoding))
    with pytest.raises(ConfigurationError, match=f"is not TOML: {cause}: save it as UTF-8"):
        read_config(file)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('\ncluster =\u00a0"c"', "at line 2, column 10"),
        ('# demo\rcluster = "c"\r', "at line 1, column 7"),
        ("a=" + "[" * 5000, "is not TOML"),
    ],
    ids=["no-break space", "bare carriage return", "depth"],
)
def test_a_configuration_that_is_not_toml_is_rejected_with_the_cause(tmp_path: Path, text: str, cause: str) -> None:
    (tmp_path / "redpaxos.toml").write_bytes(text.encode())
    with pytest.raises(ConfigurationError, match=cause):
        read_config(tmp_path / "redpaxos.toml")


def test_keys_may_have_the_dashes_of_the_command_line(tmp_path: Path) -> None:
    file = tmp_path / "redpaxos.toml"
    file.write_text('data-dir = "here"\nsecret-file = "key"\n[settings]\nheartbeat-seconds = 0.1\n')
    config = read_config(file)
    assert (config.data_dir, config.secret_file, config.settings.heartbeat_seconds) == ("here", "key", 0.1)
    file.write_text('data-dir = "here"\ndata_dir = "there"\n')
    with pytest.raises(ConfigurationError, match="data_dir is set twice, once with a dash"):
        read_config(file)


# ---- paths -----------------------------------------------------------------------------------------------------------


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the home directory, beside the current one."""
    (tmp_path / "home").mkdir()
    (tmp_path / "here").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / "here")
    return tmp_path / "home"


def test_a_tilde_is_the_home_directory(home: Path) -> None:
    assert FilePath().convert("~/data/n1", None, None) == str(home / "data/n1")
    Path("~/data/n1").mkdir(parents=True)  # An empty directory holds no store.
    assert FilePath().convert("~/data/n1", None, None) == str(home / "data/n1")
    for other in ("data/~", "~nobody-of-this-name/x", ""):
        assert FilePath().convert(other, None, None) == other


@pytest.mark.parametrize("file", ["~/data/n1/acceptor.sqlite3", "~/data/n1/log.sqlite3"])
def test_a_store_that_release_1_put_into_a_directory_named_tilde_stays_in_use(
    home: Path, file: str, caplog: pytest.LogCaptureFixture
) -> None:
    Path(file).parent.mkdir(parents=True)
    Path(file).touch()
    assert FilePath().convert("~/data/n1", None, None) == "~/data/n1"
    assert own_messages(caplog) == [
        f"{os.getcwd()}/~/data/n1 exists and stays in use; to use {home}/data/n1, stop the node and move it there"
    ]


def test_paths_in_the_configuration_file_may_begin_with_a_tilde(redpaxos: Redpaxos, home: Path) -> None:
    Path("redpaxos.toml").write_text('cluster = "c"\nmembers = "n1"\nname = "n1"\nsecret-file = "~/key"\n')
    assert f"cannot read the secret file {home}/key" in said(redpaxos("node", "run", "--config", "redpaxos.toml"))
    Path("redpaxos.toml").write_text('cluster = "c"\nmembers = "n1"\nname = "n1"\ndata-dir = "~/file/n1"\n')
    (home / "file").touch()
    assert f"cannot use {home}/file/n1: Not a directory" in said(redpaxos("node", "run", "--config", "redpaxos.toml"))


# ---- secrets ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "content", [b"key", b"key\n", b"key\r\n", b"\xef\xbb\xbfkey\r\n", "key\r\n".encode("utf-16"), b" key \n\n"]
)
def test_a_secret_file_gives_the_key_of_release_1_however_it_is_read(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "key"
    file.write_bytes(content)
    envelope = Envelope("c", "n1", "", "", 1, 1, ())
    frame = Codec("c", content.rstrip(b"\r\n")).encode(envelope)
    assert Codec("c", _read_secret(str(file), "--secret-file")).decode(frame) == envelope
    assert Codec("c", file.read_bytes()).decode(frame) == envelope


def test_a_byte_order_mark_in_a_secret_file_is_reported_without_the_secret(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "key"
    for encoding in ("utf-8-sig", "utf-16"):
        file.write_bytes("hidden".encode(encoding))
        _read_secret(str(file), "--secret-file")
        assert own_messages(caplog) == [
            (
                f"{file} begins with a byte order mark, which is a part of the secret: "
                "every node and client needs the same file"
            )
        ]
        caplog.clear()


def test_a_secret_of_only_line_endings_still_signs() -> None:
    assert Codec("c", b"\n").encode(Envelope("c", "n1", "", "", 1, 1, ()))[3] == 1
