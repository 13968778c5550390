"""Test TLS with real certificates, and the error messages when it fails.

A proxy speaks TLS for the server, or the server does so itself.
"""

import socket
import subprocess
from contextlib import closing, contextmanager
from ipaddress import ip_address

import pytest
from cryptography.x509 import DNSName, IPAddress

from redpaxos.transport.base import TransportDownError
from redpaxos.transport.redis.link import Stream
from redpaxos.transport.redis.login import connect_to_publish
from redpaxos.transport.redis.urls import parse_url
from tests.helpers.inbox import Inbox, wait_until
from tests.helpers.servers import RedisServer, Sentinel, free_port
from tests.helpers.tls import tls_proxy, write_certificate

pytestmark = [pytest.mark.slow, pytest.mark.server]


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """Return a directory with certificates for 127.0.0.1 and for another host, and a file that is not a certificate."""
    directory = tmp_path_factory.mktemp("tls")
    write_certificate(directory / "here", IPAddress(ip_address("127.0.0.1")))
    write_certificate(directory / "elsewhere", DNSName("redis.example"))
    (directory / "none.pem").write_text("no certificate")
    return directory


@pytest.fixture(
    scope="module", params=["proxy", pytest.param("server", marks=pytest.mark.needs("redis-server with TLS"))]
)
def start(request, files):
    """Return a context manager that runs a server with a certificate, or a Sentinel of a primary, and gives its port
    for TLS.
    """

    @contextmanager
    def behind_proxy(name, *, checks_clients=False, primary_port=None):
        server = Sentinel(primary_port) if primary_port else RedisServer()
        with server, tls_proxy(server.port, files / name, files / "here.pem" if checks_clients else None) as port:
            yield port

    @contextmanager
    def by_itself(name, *, checks_clients=False, primary_port=None):
        port = free_port()
        words = [
            "--tls-port",
            str(port),
            "--tls-cert-file",
            f"{files}/{name}.pem",
            "--tls-key-file",
            f"{files}/{name}.key",
        ]
        words += ["--tls-ca-cert-file", f"{files}/here.pem", "--tls-auth-clients", "yes" if checks_clients else "no"]
        with Sentinel(primary_port, "--tls-replication", "yes", *words) if primary_port else RedisServer(*words):
            yield port

    return behind_proxy if request.param == "proxy" else by_itself


@pytest.fixture(scope="module")
def tls_port(start):
    with start("here") as port:
        yield port


def test_small_and_large_payloads_arrive(files, tls_port, connect):
    payloads = [b"small", bytes(3_000_000), b"end"]
    inbox, transport = Inbox(), connect(f"rediss://127.0.0.1:{tls_port}?ssl_ca_certs={files}/here.pem")
    transport.subscribe("x", inbox.deliver)
    wait_until(lambda: transport.stats().connected, "it is connected", 20.0)
    for payload in payloads:
        transport.publish("x", payload)
    inbox.wait_for(3)
    assert inbox.payloads == payloads


def test_a_sentinel_and_its_primary_are_both_reached_over_tls(files, start, tls_port, connect):
    with start("here", primary_port=tls_port) as port:
        transport = connect(f"sentinels://127.0.0.1:{port}/main?ssl_ca_certs={files}/here.pem")
        wait_until(lambda: transport.stats().connected, "it is connected", 20.0)


def why_not(url):
    """Return why no connection can be made."""
    with pytest.raises(TransportDownError) as refused:
        connect_to_publish(parse_url(url), b"")
    return str(refused.value).removeprefix("cannot connect: ")


@pytest.mark.parametrize(
    ("options", "expected_text"),
    [
        (
            "",
            "the server's certificate was rejected: self-signed certificate; set the trusted certificates with rediss://…?ssl_ca_certs=FILE",
        ),
        ("ssl_ca_certs=missing.pem", "No such file or directory; check the PEM files of the URL: missing.pem"),
        ("ssl_ca_certs=none.pem", "; check the PEM files of the URL, and ssl_password if a key is encrypted: none.pem"),
        ("ssl_certfile=here.pem&ssl_keyfile=elsewhere.key", " if a key is encrypted: here.pem, elsewhere.key"),
    ],
)
def test_the_error_names_the_files_that_cannot_be_used(files, tls_port, options, expected_text, monkeypatch):
    monkeypatch.chdir(files)
    assert why_not(f"rediss://127.0.0.1:{tls_port}?{options}").endswith(expected_text)


def test_a_certificate_for_another_host_is_refused(files, start):
    with start("elsewhere") as port:
        url = f"rediss://127.0.0.1:{port}?ssl_ca_certs={files}/elsewhere.pem"
        assert why_not(url).endswith("; use a host name that matches it, or rediss://…?ssl_check_hostname=false")
        connect_to_publish(parse_url(f"{url}&ssl_check_hostname=false"), b"").disconnect()


def test_a_server_that_wants_certificates_of_its_clients_is_explained(files, start):
    with start("here", checks_clients=True) as port:
        url = f"rediss://127.0.0.1:{port}?ssl_ca_certs={files}/here.pem"
        assert why_not(url).endswith(
            "; if it requires client certificates, use rediss://…?ssl_certfile=FILE&ssl_keyfile=FILE"
        )
        connect_to_publish(
            parse_url(f"{url}&ssl_certfile={files}/here.pem&ssl_keyfile={files}/here.key"), b""
        ).disconnect()


@pytest.mark.parametrize("login", ["", ":password@"])
def test_the_error_names_the_scheme_that_fits_the_port(redis_server, tls_port, login):
    assert why_not(f"redis://{login}127.0.0.1:{tls_port}").endswith("; if it speaks TLS, use rediss://")
    assert why_not(f"rediss://{login}127.0.0.1:{redis_server.port}").endswith(
        "; if it does not speak TLS, use redis://"
    )


def test_a_broken_pipe_breaks_no_other_connection_of_its_thread(files, tls_port):
    address = parse_url(f"rediss://127.0.0.1:{tls_port}?ssl_ca_certs={files}/here.pem")
    with (
        closing(Stream(connect_to_publish(address, b"x"))) as broken,
        closing(Stream(connect_to_publish(address, b"x"))) as healthy,
    ):
        with socket.fromfd(broken.descriptor, socket.AF_INET, socket.SOCK_STREAM) as plain:
            plain.shutdown(socket.SHUT_WR)
        broken.send(b"PING\r\n")
        assert broken.problem.startswith("the connection broke")
        assert (healthy.receive(bytearray(100)), healthy.problem) == (0, "")


@pytest.mark.needs("openssl")
def test_a_ca_without_key_usage_is_refused_with_advice_that_works(files, start):
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={0} -keyout {0}.key -out {0}.pem"
    signed = "-CA lax.pem -CAkey lax.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for command in (request.format("lax"), f"{request.format('signed')} {signed}"):
        subprocess.run(command.split(), cwd=files, capture_output=True, check=True)
    with start("signed") as port:
        url = f"rediss://127.0.0.1:{port}?ssl_ca_certs={files}/lax.pem"
        _, option = why_not(url).split("rediss://…?")
        connect_to_publish(parse_url(f"{url}&{option}"), b"").disconnect()
