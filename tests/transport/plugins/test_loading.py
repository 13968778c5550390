"""A URL selects a plug-in, and no message shows its credentials."""

import sys
import traceback

import pytest

from redpaxos.config.options import servers_in
from redpaxos.transport.base import TransportUrlError
from redpaxos.transport.open import find_servers
from redpaxos.transport.plugins.redaction import describe_error, public_name


@pytest.mark.parametrize("url", ["toy://host", "TOY://host", "toy+tls://host", "toy://a:1,b:2/path?option=1"])
def test_the_class_gets_the_whole_url(broker, url):
    (plugin,) = find_servers([f" {url}\n"])
    assert (plugin.connect, plugin.url) == (broker.kind, url)


@pytest.mark.parametrize("url", ["absent://host", "toy.os://host", "redis+toy://host"])
def test_another_scheme_keeps_its_error(broker, monkeypatch, url):
    monkeypatch.setitem(sys.modules, "redpaxos_redis", sys.modules["redpaxos_toy"])
    with pytest.raises(TransportUrlError, match="expected redis://") as raised:
        find_servers(url)
    assert "redpaxos_" not in str(raised.value)
    assert ("PYTHONPATH" in str(raised.value)) == (url == "absent://host")


@pytest.mark.parametrize("servers", ["toy://a toy://b", "redis://a toy://b", ["toy://a", "redis://b"]])
def test_a_second_server_is_rejected(broker, servers):
    with pytest.raises(TransportUrlError, match="takes one URL"):
        find_servers(servers)


def test_a_source_of_credentials_is_rejected(broker):
    with pytest.raises(TransportUrlError, match="--credentials-command"):
        find_servers(servers_in({"credentials_command": "true"}, "toy://a"))


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("import absent_library", "importing redpaxos_bad raised ModuleNotFoundError: .*absent_library"),
        ("raise SystemExit('sesame')", "raised SystemExit"),
        ("class", "raised SyntaxError"),
        ("", "has no class Transport"),
        ("class Transport: pass", r"cannot be called as Transport\(url\); it lacks subscribe\(channel, deliver\)"),
        ("class Transport:\n async def close(self): pass", "its close must not be async"),
        ("class Transport:\n def publish(self, payload): pass", "its publish cannot be called as"),
        ("class Transport: max_payload_bytes = '4096'", "must be an integer of at least 1024, found '4096'"),
    ],
)
def test_a_broken_module_gets_a_clear_error(tmp_path, monkeypatch, source, reason):
    (tmp_path / "redpaxos_bad.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    url = "bad://app:sesame@host"
    with pytest.raises(TransportUrlError, match=f"cannot use bad://host: .*{reason}") as raised:
        find_servers(url)
    sys.modules.pop("redpaxos_bad", None)
    assert "sesame" not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize(
    ("rest", "quoted"),
    [
        ("app:sesame@host", "b'sesame'"),
        ("sesame@host", "token sesame"),
        ("app:ses%61me@host", "sesame"),
        ("app:sesame/x@host", "port 'sesame'"),
        ("Sesame#x@host", "host sesame"),
        ("app:sesame\\ä@host", repr("sesame\\ä".encode())),
        ("app:x@a,toy://app:sesame@b", "sesame"),
        ("app:sesame@a,toy://app:x@b", "sesame"),
        ("app:sesame,toy://x@b", "sesame"),
        ("a,toy://app:sesame", "port 'sesame'"),
        ("host?password=x@sesame", "x@sesame"),
        ("host;token=sesame", "sesame"),
        ("app:sesame", "port 'sesame'"),
    ],
)
def test_credentials_are_hidden_however_a_library_quotes_them(rest, quoted):
    url = f"toy://{rest}"
    shown = public_name(url) + describe_error(ValueError(f"{url} is wrong: {quoted}"), url)
    assert "is wrong" in shown
    assert "sesame" not in shown.lower()


@pytest.mark.parametrize("url", ["toy://a:1,b:2", "toy://a:1,toy://b:2", "toy://app:xx@a:1,toy://app:zz@b:2"])
def test_the_hosts_of_a_list_are_shown(url):
    assert public_name(url) == "toy://a:1,b:2"
    assert describe_error(OSError("toy: a:1 is down"), url) == "OSError: toy: a:1 is down"
