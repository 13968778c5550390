"""connect(URL, cluster=NAME) uses the id configured for that cluster, and warns of the options that it ignores."""

import inspect
import os

import pytest
import redis

import redpaxos
import redpaxos.asyncio
from redpaxos.client.environment import Target
from redpaxos.client.explicit import _ARGUMENTS, _warn_once
from tests.helpers.logs import own_messages

ID = "0123456789abcdef"
URL = "redis://127.0.0.1:7001"
OTHER_URL = "redis://127.0.0.1:7002"


@pytest.fixture(params=["variables", "file"])
def configure(request, monkeypatch, tmp_path):
    """Return a function that configures the cluster `shop`. connect() returns its Target, and opens no connection."""
    monkeypatch.setattr(Target, "connect", lambda target, transport: target)
    _warn_once.cache_clear()

    def set_options(**changes):
        options = {"cluster": "shop", "redis": URL, "cluster_id": ID} | changes
        if request.param == "file":
            file = tmp_path / "config"
            file.write_text("\n".join(f"{name} = {value!r}" for name, value in options.items() if value))
            options = {"config": file}
        for name, value in options.items():
            monkeypatch.setenv(f"REDPAXOS_{name.upper()}", str(value))

    return set_options


def test_the_id_applies_however_the_server_is_written(configure, caplog):
    configure()
    for server in (URL, "valkey://user:word@127.0.0.1:7001/3", [OTHER_URL, URL], redis.Redis.from_url(URL)):
        assert redpaxos.connect(server, cluster="shop").cluster_id == ID
    assert own_messages(caplog) == []


def test_an_argument_overrides_its_option_without_a_warning(configure, caplog):
    configure(secret_file="key", credentials_file="login", timeout=3)
    assert (
        redpaxos.connect(URL, cluster="shop", cluster_id="", secret=b"", credentials_file="", timeout=5).cluster_id
        == ""
    )
    assert own_messages(caplog) == []


def test_another_cluster_gets_no_option_and_no_warning(configure, caplog):
    configure(secret_file="key", credentials_file="login", timeout=3)
    assert redpaxos.connect(URL, cluster="bank") == (URL, "bank", b"", 10, "")
    assert own_messages(caplog) == []


@pytest.mark.parametrize("changes", [{"redis": OTHER_URL}, {"redis": "no url"}, {"redis": ""}, {"cluster": ""}])
def test_an_id_that_may_be_of_another_cluster_is_ignored_with_one_warning(configure, caplog, changes):
    configure(**changes)
    assert redpaxos.connect(URL, cluster="shop").cluster_id == ""
    assert redpaxos.connect(transport=object(), cluster="shop").cluster_id == ""
    (warning,) = own_messages(caplog)
    assert "REDPAXOS_CLUSTER_ID" in warning


def test_secrets_logins_and_the_timeout_are_ignored_with_a_warning(configure, caplog):
    options = dict.fromkeys(("secret_file", "second_secret_file", "credentials_file", "credentials_command"), "private")
    configure(**options, timeout=3)
    assert redpaxos.connect(URL, cluster="shop") == (URL, "shop", b"", 10, ID)
    assert all(f"REDPAXOS_{name.upper()}" in caplog.text for name in (*options, "timeout"))
    assert "private" not in caplog.text


def test_every_option_that_the_warning_names_is_an_argument():
    for connect in (redpaxos.connect, redpaxos.asyncio.connect):
        assert _ARGUMENTS.keys() <= inspect.signature(connect).parameters.keys()


def test_secret_files_may_be_arguments(configure, caplog, tmp_path):
    configure(secret_file="key", second_secret_file="key")
    (tmp_path / "a").write_text("first\n")
    (tmp_path / "b").write_text("second\n")
    files = {"secret_file": tmp_path / "a", "second_secret_file": str(tmp_path / "b")}
    assert redpaxos.connect(URL, cluster="shop", **files).secret == (b"first", b"second")
    assert redpaxos.connect(**files).secret == (b"first", b"second")
    assert own_messages(caplog) == []
    with pytest.raises(redpaxos.AddressError, match=r"^secret_file must be a path, found bytes$"):
        redpaxos.connect(secret_file=b"hunter2")


def test_an_invalid_id_of_the_same_cluster_is_an_error(configure):
    configure(cluster_id="0123")
    with pytest.raises(redpaxos.AddressError, match="16 hexadecimal digits"):
        redpaxos.connect(URL, cluster="shop")


@pytest.mark.parametrize("configure", ["variables"], indirect=True)
@pytest.mark.parametrize("create", [lambda path: None, lambda path: path.write_text("["), os.mkfifo])
def test_an_unusable_file_gives_a_warning_and_the_variables_still_apply(configure, caplog, tmp_path, create):
    create(tmp_path / "bad")
    configure(config=tmp_path / "bad")
    assert redpaxos.connect(URL, cluster="shop").cluster_id == ID
    assert "ignores REDPAXOS_CONFIG" in caplog.text
