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
def test_a_login_is_the_same_however_it_is_saved(file, mark, line_end, caplog):
    file.write_bytes(f"{mark}app{line_end}größe{line_end}  {line_end}".encode())
    assert login_in(file).get().words == (b"app", "größe".encode())
    assert messages_from(caplog, "passwords") == []


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "latin-1"])
def test_a_login_in_another_encoding_is_refused_without_quoting_it(file, encoding):
    file.write_bytes("hüsh".encode(encoding))
    with pytest.raises(TransportDownError) as raised:
        login_in(file).get()
    causes = ("it has NUL bytes, like UTF-16", "line 1 is not UTF-8")
    assert str(raised.value) in [f"the credentials file {file}: {cause}: save it as UTF-8" for cause in causes]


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


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "latin-1"])
def test_a_secret_keeps_its_bytes_in_every_encoding(file, encoding):
    file.write_bytes("hüsh".encode(encoding))
    assert secret_in({"secret_file": str(file)}) == file.read_bytes()
