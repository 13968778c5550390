"""Passwords and secrets as editors save them."""

import pytest

from redpaxos.config.options import secret_in
from redpaxos.transport import passwords
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.credentials import WithLogin
from redpaxos.transport.redis.urls import find_addresses
from tests.helpers.logs import messages_from


@pytest.fixture(autouse=True)
def _nothing_warned(monkeypatch):
    monkeypatch.setattr(passwords, "_warned", {})


@pytest.fixture
def file(tmp_path):
    return tmp_path / "file"


def login_in(file):
    return WithLogin("", file=str(file)).login_for("here:1", None)


@pytest.mark.parametrize("line_end", ["\n", "\r\n"], ids=ascii)
@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])
@pytest.mark.slow
def test_a_login_is_the_same_in_every_encoding(file, encoding, mark, line_end, caplog):
    file.write_bytes(f"{mark}app{line_end}größe{line_end}  {line_end}".encode(encoding))
    assert login_in(file).get().words == (b"app", "größe".encode())
    assert messages_from(caplog, "passwords") == []


@pytest.mark.parametrize("password", [b"\x91\x00\xf3\x17\xa0\x88", b"a\x00b", "größe".encode("latin-1")])
def test_a_password_that_is_not_text_is_unchanged(file, password):
    file.write_bytes(password)
    assert login_in(file).get().words == (password,)


def test_a_login_in_broken_utf_16_is_refused_with_the_cause(file):
    file.write_bytes("hush".encode("utf-16") + b"\n")
    with pytest.raises(TransportDownError, match="it looks like UTF-16, but cannot be decoded: save it as UTF-8"):
        login_in(file).get()


@pytest.mark.parametrize("word", ["hush ", "hush\t", " hush", "hush\u00a0", "hush\u200b"], ids=ascii)
@pytest.mark.parametrize("place", ["login file", "URL", "secret file", "secret"])
@pytest.mark.slow
def test_a_space_around_a_password_or_secret_stays_and_gets_one_warning(file, place, word, caplog):
    file.write_bytes(f"{word}\r\n".encode())
    escaped = "".join(f"%{byte:02x}" for byte in word.encode())
    read = {
        "login file": lambda: login_in(file).get().words[0],
        "URL": lambda: bytes(find_addresses(f"redis://:{escaped}@127.0.0.1:1")[0].settings["password"], "utf-8"),
        "secret file": lambda: secret_in({"secret_file": str(file)}),
        "secret": lambda: secret_in({"secret": word.encode()}),
    }[place]
    assert [read(), read()] == [word.encode()] * 2
    (warning,) = messages_from(caplog, "passwords")
    assert "begins or ends with a space" in warning
    assert "hush" not in warning.replace(str(file), "")


def test_tokens_that_all_end_with_a_space_get_one_warning(file, caplog):
    login = login_in(file)
    for token in ("one ", "two "):
        file.write_text(token)
        login.get(refused=login.get())
    assert len(messages_from(caplog, "passwords")) == 1


def test_a_secret_in_utf_16_without_a_bom_keeps_its_bytes_and_gets_a_warning(file, caplog):
    file.write_bytes("hush".encode("utf-16-le"))
    assert secret_in({"secret_file": str(file)}) == file.read_bytes()
    assert "is not UTF-8, and its bytes are the secret" in caplog.text
