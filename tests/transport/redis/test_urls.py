"""Test the error for an unusable URL: it has the cause and the fix, but no part of a secret."""

import traceback

import pytest
import redis

from redpaxos.config.options import read_config
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.transport.base import TransportUrlError
from redpaxos.transport.redis.urls import find_addresses, parse_url

ESCAPES = "in a user name or password write %23 for #, %2F for /, %3F for ?, %5B for [ and %5D for ]"
SEVERAL = "give several servers as whole URLs with only spaces between them"
SERVICE = "expected sentinel://HOST:PORT,HOST:PORT/SERVICE, with the addresses of the Sentinels"
SCHEMES = "expected redis://, rediss://, valkey://, valkeys://, unix://, sentinel:// or sentinels://, as in redis://localhost:6379"


def refusal(source):
    """Return the error as people see it in a log: with its traceback."""
    with pytest.raises(TransportUrlError) as caught:
        find_addresses(source)
    assert "\n" not in str(caught.value)
    return "".join(traceback.format_exception(caught.value)).rstrip("\n")


@pytest.mark.parametrize(
    "url",
    [
        "redis://:{}@127.0.0.1:6379",
        "rediss://user:{}@127.0.0.1/0",
        "redis://user:1{}@127.0.0.1",  # What stands before the character looks like a port.
        "redis://{}@127.0.0.1",
        "sentinel://user:{}@127.0.0.1:1,127.0.0.1:2/main",
        "sentinels://user:1{}@127.0.0.1:1/main",
        "redis://127.0.0.1:1 redis://:{}@127.0.0.1:2",
        "unix://:{}@/run/redis.sock",
        "redis://127.0.0.1?password={}",
    ],
)
@pytest.mark.parametrize("password", ["zx7#qw9", "zx7/qw9", "zx7?qw9", "zx7?a=qw9", "zx7[qw9", "#zx7", "zx7@qw9#zx7"])
def test_no_part_of_a_password_is_shown_where_one_of_its_characters_ends_it(url, password):
    if "password=" in url and "#" not in password:
        assert parse_url(url.format(password)).settings["password"] == password
        return
    message = refusal(url.format(password))
    assert ESCAPES in message
    assert "zx7" not in message
    assert "qw9" not in message


def test_a_password_may_have_any_character_in_its_percent_encoding():
    settings = parse_url("redis://us%2Fer:%23%2F%3F%5B%5D%40%25@127.0.0.1:7000").settings
    assert (settings["username"], settings["password"], settings["port"]) == ("us/er", "#/?[]@%", 7000)


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("", f"cannot use an empty URL: {SCHEMES}"),
        ("localhost:6379", f"cannot use localhost:6379: {SCHEMES}"),
        ("http://:hunter2@localhost", f"cannot use http://localhost: {SCHEMES}"),
        (":hunter2@localhost", f"cannot use localhost: {SCHEMES}"),
        ("redis://:hunter2@host:port", f"expected HOST:PORT or :PASSWORD@HOST:PORT after redis://; {ESCAPES}"),
        (
            "redis://:hunter2",
            f"cannot use redis://…: expected HOST:PORT or :PASSWORD@HOST:PORT after redis://; {ESCAPES}",
        ),
        ("redis://h/orders", "cannot use redis://h: 'orders' is not a database number"),
        ("redis://h?db=x", "cannot use redis://h: the value of db is invalid"),
        ("redis://:hunter2@h:1?colour=red&password=hunter2", "cannot use redis://h:1: unknown option colour"),
        ("redis://h?ssl_ca_certs=ca.pem", "cannot use redis://h: option ssl_ca_certs needs rediss://"),
        ("rediss://h?ssl_keyfile=key.pem", "cannot use rediss://h: ssl_keyfile needs ssl_certfile"),
        ([], "the list of servers is empty: give a URL such as redis://localhost:6379"),
        (["redis://h", ""], f"cannot use an empty URL: {SCHEMES}"),
        (
            "redis://:hunter2@h/0 redis://h:6379/1",
            "the server h:6379 is named twice; pub/sub is the same in all its databases",
        ),
        ("redis://:hunter2@a,redis://:hunter2@b", SEVERAL),
        ("redis://a?password=hunter2, redis://b", SEVERAL),
        ("redis://a:1,b:2", SEVERAL),
        ("unix:///a :hunter2@b:1", SEVERAL),
        ("redis://:hunter2@a:1 :hunter2@b:2", SEVERAL),
        ("sentinel://a/main&sentinel_password=hunter2", "its options have to begin with ?"),
        ("unix:///a;password=hunter2", "its options have to begin with ?"),
        ("redis://a/0&pasword=hunter2", "its path is not a database number"),
        ("sentinel://a/main&pasword=hunter2", SERVICE),
        ("redis://a b", SEVERAL),
        ("unix:///a http://:hunter2@b", SEVERAL),
        (":hunter2@a,redis://b", SCHEMES),
        ("sentinel://:hunter2@a:1,b:2", f"cannot use sentinel://a:1,b:2: {SERVICE}"),
        ("sentinel://a:1,/main", SERVICE),
        ("sentinel://a/main/0", SERVICE),
        ("sentinel://a/main?ssl_ca_certs=ca.pem", "option ssl_ca_certs needs sentinels://"),
        ("sentinel://a/main?sentinel_password=x&hunter2=y", "in a password write %26 for &"),
        ("redis://a?sentinel_password=hunter2", "option sentinel_password needs sentinel://"),
        (redis.Sentinel([]), "pass sentinel.master_for(SERVICE)"),
        (
            redis.asyncio.Redis(password="hunter2"),
            "pass its URL or a redis.Redis, which does not block the event loop here",
        ),
        ("unix://", "cannot use unix://: the socket path is missing"),
    ],
)
def test_the_cause_is_named(url, message):
    shown = refusal(url)
    assert shown.endswith(message)
    assert "hunter2" not in shown


@pytest.mark.parametrize(
    "url", ["redis://h/1", "redis://h/", "redis://h?db=7", "rediss://h/3", "unix:///run/user@host/redis.sock?db=2"]
)
def test_the_number_of_a_database_is_never_selected(url):
    assert parse_url(url).settings["db"] == 0


@pytest.mark.parametrize("source", [redis.ConnectionPool(), b"redis://h", None, 6379])
def test_an_object_passed_instead_of_a_url_is_named_by_its_type(source):
    name = type(source).__name__
    assert refusal(source).endswith(
        f"expected a URL such as redis://localhost:6379 or a redis.Redis, found an object of type {name}"
    )


def test_an_address_has_no_credentials():
    assert (parse_url("redis://user:hunter2@h:1/0")).name == "h:1"
    assert (parse_url("unix://user:hunter2@/run/redis.sock")).name == "/run/redis.sock"


@pytest.mark.parametrize(
    ("options", "is_checked"),
    [
        ("", True),
        ("?ssl_cert_reqs=none", False),
        ("?ssl_check_hostname=false", False),
        ("?ssl_cert_reqs=optional", True),
    ],
)
def test_a_certificate_has_to_be_for_the_host(options, is_checked):
    address = parse_url(f"rediss://h{options}")
    assert address.connection_class(**address.settings).check_hostname is is_checked


def test_a_configuration_file_with_a_wrong_list_of_urls_is_refused_without_showing_them(tmp_path):
    file = tmp_path / "redpaxos.toml"
    file.write_text('redis = ["redis://:hunter2@127.0.0.1", 6379]')
    with pytest.raises(ConfigurationError, match=r"redis = …: redis must be text, or a list of texts$"):
        read_config(file)


def test_spaces_separate_urls_but_may_be_in_a_password_or_a_path():
    first, second, third = find_addresses(
        " redis://:two words@a\n unix:///my files/s sentinel://b,[::1]:1,[::2]:2/main "
    )
    assert (first.settings["password"], second.name, third.name) == (
        "two words",
        "/my files/s",
        "b:26379,::1:1,::2:2/main",
    )
