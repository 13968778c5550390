"""`redpaxos doctor`, against servers that are configured with each limit."""

import os
from ipaddress import ip_address
from itertools import takewhile

import pytest
import redis
from cryptography import x509

from redpaxos.admin import doctor as examination
from redpaxos.protocol.messages.codec import Codec
from redpaxos.protocol.messages.wire import AskReport
from tests.helpers.command_line import lines_of, said
from tests.helpers.proxy import Proxy
from tests.helpers.servers import RedisServer, Sentinel
from tests.helpers.tls import tls_proxy, write_certificate
from tests.project.manual.pages import blocks

pytestmark = [pytest.mark.slow, pytest.mark.server]

PATIENT = "?socket_timeout=60"
UNCOUNTED_SIZE = "min-string-size-avoid-copy-reply"
NODE = ("--cluster", "demo", "--name", "n1")


@pytest.fixture
def server():
    with RedisServer() as running:
        yield running


@pytest.fixture
def doctor(redpaxos):
    """Return a function that returns the verdict and the text of each check. It also checks the exit code."""

    def run(url, *options):
        done = redpaxos("doctor", url if "?" in url else url + PATIENT, *options, "-o", "json")
        found = {line["check"]: f"{line['verdict']}: {line['text']}" for line in lines_of(done)}
        assert done.exit_code == (4 if any(text.startswith("failed") for text in found.values()) else 0), done.output
        assert "hush" not in done.output
        return found

    return run


def test_a_plain_server_gets_a_line_for_each_check(server, redpaxos):
    done = redpaxos("doctor", *NODE, env={"REDPAXOS_REDIS": server.url + PATIENT})
    name, *lines = done.stdout.splitlines()
    assert (done.exit_code, name) == (0, f"127.0.0.1:{server.port}")
    found = {line[11:23].strip(): line.split()[0] for line in lines}
    assert found.pop("round trip") in ("ok", "warning")
    assert found.pop("buffer") == ("warning" if server.cli("CONFIG", "GET", UNCOUNTED_SIZE) else "ok")
    assert found == dict.fromkeys(("TLS", "commands", "channels", "role", "connections", "memory"), "ok") | {
        "login": "warning",
        "settings": "unknown",
    }


def test_it_changes_nothing_and_a_cluster_receives_only_status_requests(server, doctor):
    with redis.Redis.from_url(server.unix_url) as client, client.pubsub() as listener:
        listener.psubscribe("*")
        assert listener.get_message(timeout=60)["type"] == "psubscribe"
        server.cli("CONFIG", "RESETSTAT")
        doctor(server.url, *NODE)
        client.publish("end", "")
        messages = iter(lambda: listener.get_message(timeout=60), None)
        received = list(takewhile(lambda message: message["channel"] != b"end", messages))
    assert received
    private = (b"redpaxos:heartbeat:", b"redpaxos:{demo.0}:client-", b"redpaxos:demo:reply:")
    frames = [message["data"] for message in received if not message["channel"].startswith(private)]
    assert {each.message for frame in frames for each in Codec("demo").decode(frame).messages} == {AskReport()}
    used = {name.removeprefix("cmdstat_") for name in server.cli("INFO", "commandstats")}
    own = {"config|resetstat", "client|setinfo", "client|maint_notifications", "punsubscribe"}
    assert used - own <= {"publish", "subscribe", "psubscribe", "client|reply", "info", "config|get", "hello"}


def test_it_tries_no_server_unless_one_is_named(redpaxos, monkeypatch):
    monkeypatch.setattr("redpaxos.cli.commands.health.examine", lambda *_: pytest.fail("it tried one"))
    done = redpaxos("doctor")
    assert (done.exit_code, "specify the server" in said(done)) == (2, True)


def test_the_users_of_the_manual_pass_for_their_own_channels_only(server, doctor):
    for line in blocks("docs/security.md")[0].text.splitlines():
        server.cli(*line.split())
    n1, app = (server.url.replace("//", f"//{user}:SECRET-OF-{user.upper()}@") for user in ("n1", "app"))
    found = doctor(n1, *NODE)
    assert [found[check].partition(":")[0] for check in ("login", "channels", "role", "memory")] == [
        "ok",
        "ok",
        "ok",
        "unknown",
    ]
    assert doctor(app, "--cluster", "demo")["channels"].startswith("ok")
    assert ":from:n2: " in doctor(n1, "--cluster", "demo", "--name", "n2")["channels"]
    assert doctor(n1, "--cluster", "other")["channels"].startswith("failed: PUBLISH redpaxos:{other.0}")


def test_an_acl_without_reply_channels_gets_a_warning_with_the_rule_to_add(server, doctor):
    rule = "&redpaxos:demo:reply:*"
    server.cli(*blocks("docs/security.md")[0].text.splitlines()[0].replace(rule, "").split())
    found = doctor(server.url.replace("//", "//n1:SECRET-OF-N1@"), *NODE)["channels"]
    assert found.startswith("warning")
    assert f"add {rule} " in found


def test_an_acl_that_denies_the_ephemeral_name_gets_a_warning_with_the_rule_to_add(server, doctor):
    rule = "&redpaxos:{demo.0}:*:from:n1.eph-*"
    server.cli(*blocks("docs/security.md")[0].text.splitlines()[0].replace(rule, "").split())
    found = doctor(server.url.replace("//", "//n1:SECRET-OF-N1@"), *NODE)["channels"]
    assert found.startswith("warning: node n1 works, but cannot run with --ephemeral")
    assert f"add {rule} " in found


def test_credentials_that_are_missing_wrong_or_from_a_command_are_reported(server, doctor):
    server.cli("CONFIG", "SET", "requirepass", "hush")
    assert doctor(server.url)["login"].startswith("failed")
    assert doctor(server.url.replace("//", "//:hush-not@"))["login"].endswith(
        "what --credentials-file or --credentials-command returns"
    )
    assert (
        doctor(server.url, "--credentials-command", "echo hush")["login"]
        == "ok: accepted, from the credentials command echo"
    )


@pytest.mark.parametrize(
    ("options", "check", "beginning"),
    [
        (("--rename-command", "PSUBSCRIBE", ""), "commands", "warning: no PSUBSCRIBE"),
        (("--rename-command", "SUBSCRIBE", ""), "commands", "failed: SUBSCRIBE"),
        (("--rename-command", "CONFIG", ""), "buffer", "unknown"),
        (("--maxclients", "10"), "connections", "warning"),
        (("--maxclients", "20"), "connections", "ok: "),
        (("--maxmemory", "1"), "memory", "warning"),
        (
            ("--client-output-buffer-limit", "pubsub", "1mb", "0", "0"),
            "buffer",
            "warning: a subscriber is disconnected when it is 1 MiB",
        ),
    ],
)
def test_a_limit_is_named(options, check, beginning, doctor):
    with RedisServer(*options) as server:
        assert doctor(server.url, *NODE)[check].startswith(beginning)


def cuts_off_a_frozen_subscriber(server):
    """Return whether 40 large messages that nobody reads exceed the default limit of 32 MiB."""
    with redis.Redis.from_url(server.unix_url) as client, client.pubsub() as frozen:
        frozen.subscribe("large")
        assert frozen.get_message(timeout=60)["type"] == "subscribe"
        return any(client.publish("large", bytes(1024**2)) == 0 for _ in range(40))


def test_the_buffer_is_ok_only_if_it_limits_large_messages_and_the_advice_fixes_it(server, doctor):
    finding = doctor(server.url)["buffer"]
    if not finding.startswith("ok"):
        assert finding.endswith(f"set {UNCOUNTED_SIZE} to 0")
        server.cli("CONFIG", "SET", UNCOUNTED_SIZE, 0)
    assert doctor(server.url)["buffer"] == "ok: a subscriber may be 32 MiB behind"
    assert cuts_off_a_frozen_subscriber(server)


def test_a_replica_fails_and_a_sentinel_resolves_to_its_primary(server, doctor):
    with RedisServer("--replicaof", "127.0.0.1", str(server.port)) as replica, Sentinel(server.port) as sentinel:
        assert doctor(replica.url)["role"].startswith("failed: a replica")
        found = doctor(f"sentinel://127.0.0.1:{sentinel.port}/main")
    assert (found["sentinel"], found["role"]) == (f"ok: the primary is 127.0.0.1:{server.port}", "ok: a primary")


def test_a_distant_server_gets_advice(server, doctor, monkeypatch):
    monkeypatch.setattr(examination, "_FAR_SECONDS", 0.01)
    with Proxy(server) as proxy:
        proxy.slow_down(0.01, 0.01)
        assert "election_timeout_seconds" in doctor(proxy.url)["round trip"]


def test_tls_is_verified_unverified_or_refused(server, doctor, tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)  # Each connection would load all of the system's CA certificates.
    write_certificate(stem := tmp_path / "server", x509.IPAddress(ip_address("127.0.0.1")))
    with tls_proxy(server.port, stem) as port:
        url = f"rediss://127.0.0.1:{port}{PATIENT}"
        assert doctor(f"{url}&ssl_ca_certs={stem}.pem")["TLS"].startswith("ok: TLSv1.")
        assert doctor(f"{url}&ssl_cert_reqs=none")["TLS"].startswith("warning")
        assert doctor(url)["TLS"].startswith("failed")


def test_a_server_that_is_down_fails_and_the_next_is_still_tried(server, redpaxos, tmp_path):
    done = redpaxos("doctor", f"unix://{tmp_path}/none", server.unix_url + PATIENT)
    assert (done.exit_code, "a primary" in done.stdout) == (4, True)
    assert said(done).endswith(f"a node could not use {tmp_path}/none (connection)")
