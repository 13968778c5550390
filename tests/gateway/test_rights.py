"""Users, their prefixes, the limits before a login, and TLS."""

import ipaddress
import ssl

import pytest
from cryptography import x509

from redpaxos.gateway import limits
from redpaxos.gateway.serving import files
from redpaxos.gateway.users import read_users
from redpaxos.protocol.errors import ConfigurationError
from tests.gateway.gateways import ThreadGateway, encoded, write_users
from tests.helpers.cluster import eventually
from tests.helpers.tls import write_certificate

pytestmark = pytest.mark.server

OK = b"+OK\r\n"
ADMIN = {"password": "one", "keys": [""], "channels": [""], "locks": [""]}
SHOP = {"password": "two", "keys": ["shop:"], "channels": ["news:"], "locks": ["till/"]}


@pytest.fixture(scope="module")
def guarded(cluster, tmp_path_factory):
    users = write_users(tmp_path_factory.mktemp("users") / "users.toml", default=ADMIN, shop=SHOP)
    with ThreadGateway(cluster.connect, users_file=users) as gateway:
        yield gateway


def logged_in(gateway, *login):
    client = gateway.raw()
    assert client("AUTH", *login) == OK
    return client


def test_nothing_works_before_a_login_and_a_failed_login_does_not_reveal_users(guarded):
    client = guarded.raw()
    for words in (("GET", "a"), ("PING",), ("HELLO", 3), ("MULTI",), ("LOCK", "a", "me", 1)):
        assert client(*words).startswith(b"-NOAUTH")
    logged_in(guarded, "shop", "two")
    refusals = {client("AUTH", *login) for login in (("shop", "one"), ("nobody", "one"), ("two",), ("shop", ""))}
    assert [refusal[:10] for refusal in refusals] == [b"-WRONGPASS"]
    assert client("HELLO", 3, "AUTH", "shop", "two", "SETNAME", "till").startswith(b"%7")
    assert client("CLIENT", "GETNAME") == b"$4\r\ntill\r\n"
    assert client("RESET") == b"+RESET\r\n"
    assert client("GET", "shop:a").startswith(b"-NOAUTH")


@pytest.mark.parametrize(
    "words",
    [
        ("GET", "bank:pin"),
        ("MSET", "shop:a", 1, "bank:pin", 0),
        ("ZUNIONSTORE", "shop:a", 1, "bank:pin"),
        ("EVAL", "return 1", 1, "bank:pin"),
        ("EVAL", "redis.call('set', KEYS[1], 1) redis.call('publish', 'bank:news', 1)", 1, "shop:a"),
        ("WATCH", "bank:pin"),
        ("FENCE", "bank:pin", "1234"),
        ("PUBLISH", "shop:a", 1),
        ("SUBSCRIBE", "news:a", "bank:news"),
        ("PSUBSCRIBE", "*"),
        ("LOCK", "shop:a", "me", 1000),
        ("RENEW", "shop:a", "me", 1000),
        ("UNLOCK", "shop:a", "me"),
        ("FLUSHDB",),
        ("FLUSHALL",),
    ],
    ids=lambda words: words[0],
)
def test_a_user_has_only_its_prefixes(guarded, words):
    shop = logged_in(guarded, "shop", "two")
    assert shop(*words).startswith(b"-NOPERM")
    assert shop("EXISTS", "shop:a") == b":0\r\n"


def test_a_user_can_use_and_list_its_own_names(guarded):
    logged_in(guarded, "one")("SET", "bank:pin", 1234)
    shop = logged_in(guarded, "shop", "two")
    assert shop("SET", "shop:own", 1) == OK
    assert shop("KEYS", "*") == encoded("shop:own")
    assert shop("SCAN", 0) == b"*2\r\n$1\r\n0\r\n" + encoded("shop:own")
    assert shop("PUBLISH", "news:a", 1) == b":0\r\n"
    assert shop("LOCK", "till/1", "me", 1000).startswith(b":")


def test_before_its_login_a_connection_may_send_little_and_not_for_long(guarded, monkeypatch):
    large = guarded.raw()
    large.socket.sendall(b"*2\r\n$4\r\nAUTH\r\n$5000\r\n")
    assert (large.read()[:19], large.read()) == (b"-ERR Protocol error", b"")
    many = guarded.raw()
    many.socket.sendall(b"PING\r\n" * 100)
    assert len(list(iter(many.read, b""))) == limits.LOGIN_COMMAND_COUNT
    monkeypatch.setattr(limits, "LOGIN_SECONDS", 0.01)
    assert guarded.raw().read() == b""


def test_a_large_command_may_immediately_follow_its_login(guarded):
    client = guarded.raw()
    client.socket.sendall(encoded("AUTH", "one") + encoded("SET", "large", bytes(100_000)))
    assert (client.read(), client.read()) == (OK, OK)


def test_the_users_change_while_the_gateway_runs(start_gateway, python, tmp_path, monkeypatch):
    monkeypatch.setattr(files, "LOOK_SECONDS", 0.01)
    path = tmp_path / "users.toml"
    gateway = start_gateway(users_file=write_users(path, admin=ADMIN, shop=SHOP, gone=SHOP))
    admin, shop, gone = (
        logged_in(gateway, "admin", "one"),
        logged_in(gateway, "shop", "two"),
        logged_in(gateway, "gone", "two"),
    )
    shop("HELLO", 3), shop("SUBSCRIBE", "news:old"), shop("SUBSCRIBE", "news:new")
    admin("LOCK", "till/busy", "admin", 600_000), gone.send("LOCK", "till/busy", "gone", 600_000, 600_000)
    eventually(lambda: len(python.lock("till/busy").claims()) == 2)
    same_password = {"password": read_users(path)[b"shop"].password}

    path.write_text("[users.shop")
    eventually(lambda: not gateway.port.has_valid_files)
    assert admin("PING") == b"+PONG\r\n"

    write_users(path, admin=ADMIN | {"password": "new"}, shop=same_password | {"channels": ["news:new"]})
    assert (admin.read(), gone.read()[:9], gone.read()) == (b"", b"-TRYAGAIN", b"")
    assert gateway.raw()("AUTH", "admin", "one").startswith(b"-WRONGPASS")
    assert shop("GET", "shop:a").startswith(b"-NOPERM")
    admin = logged_in(gateway, "admin", "new")
    admin("PUBLISH", "news:old", 1), admin("PUBLISH", "news:new", 2)
    assert shop.read().endswith(b"news:new\r\n$1\r\n2\r\n")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "no table"),
        ("[users.a]\npassword = 'secret'", "user 'a': the password is not a hash"),
        ("[users.a]\npassword = 'secret'\nkey = ['']", "user 'a': unknown key 'key'"),
        ("[users.a]\npassword = 'secret'\nkeys = 'shop:'", "user 'a': keys must be a list"),
        ("[users.a]\npassword = ['secret']", "user 'a': the password is not a hash"),
        ("[users.a]\nkeys = ['secret']", "user 'a': the password is missing"),
        ("[users]\na = 'secret'", "user 'a': expected a table"),
        ("[user.a]\npassword = 'secret'", "unknown key 'user'"),
        ("users = 'secret'", "no table"),
        ("[users.a]\npassword = secret", "line 2"),
    ],
)
def test_an_invalid_file_is_explained_without_its_passwords(tmp_path, text, problem):
    (tmp_path / "users.toml").write_text(text)
    with pytest.raises(ConfigurationError, match=problem) as raised:
        read_users(tmp_path / "users.toml")
    assert "secret" not in str(raised.value).replace(str(tmp_path), "")


@pytest.mark.slow
def test_tls_with_a_certificate_that_changes(start_gateway, tmp_path, monkeypatch):
    monkeypatch.setattr(files, "LOOK_SECONDS", 0.01)
    for name in ("served", "next"):
        write_certificate(tmp_path / name, x509.IPAddress(ipaddress.ip_address("127.0.0.1")))
    gateway = start_gateway(tls_cert_file=str(tmp_path / "served.pem"), tls_key_file=str(tmp_path / "served.key"))

    def secured(trusted):
        """Return a connection that trusts this certificate alone, or None if the gateway shows another."""
        context = ssl.create_default_context(cafile=tmp_path / trusted)
        client = gateway.raw()
        try:
            client.socket = context.wrap_socket(client.socket, server_hostname="127.0.0.1")
        except ssl.SSLCertVerificationError:
            return None
        return client

    client = secured("served.pem")
    assert client("SET", "secret", bytes(300_000)) == OK
    assert gateway.raw()("PING") == b""
    assert secured("next.pem") is None
    for suffix in ("pem", "key"):
        (tmp_path / f"served.{suffix}").write_bytes((tmp_path / f"next.{suffix}").read_bytes())
    eventually(lambda: secured("next.pem") is not None)
    assert client("GET", "secret") == b"$300000\r\n%b\r\n" % bytes(300_000)
    eventually(lambda: gateway.port.connection_count == 2)
