"""Certificates for tests, and a proxy that speaks TLS in front of a server that cannot."""

import select
import socket
import ssl
import threading
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

# More than one record of TLS, so that a read leaves nothing behind that select() cannot see.
_READ_BYTES = 65536


def write_certificate(stem, host):
    """Write a self-signed certificate for a host to STEM.pem, and its key to STEM.key."""
    key, name, now = (
        ec.generate_private_key(ec.SECP256R1()),
        x509.Name.from_rfc4514_string("CN=redis"),
        datetime.now(UTC),
    )
    certificate = (
        x509.CertificateBuilder(
            name, name, key.public_key(), x509.random_serial_number(), now - timedelta(1), now + timedelta(1)
        )
        .add_extension(x509.SubjectAlternativeName([host]), critical=False)
        .sign(key, SHA256())
    )
    stem.with_suffix(".pem").write_bytes(certificate.public_bytes(Encoding.PEM))
    stem.with_suffix(".key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


@contextmanager
def tls_proxy(server_port, stem, clients=None):
    """Yield a port that shows the certificate STEM.pem and leads to a server.

    With `clients`, each client has to show that certificate.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(stem.with_suffix(".pem"), stem.with_suffix(".key"))
    if clients is not None:
        context.load_verify_locations(clients)
        context.verify_mode = ssl.CERT_REQUIRED
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=_accept, args=(listener, context, server_port), daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def _accept(listener, context, server_port):
    with suppress(OSError):
        while True:
            threading.Thread(target=_carry, args=(listener.accept()[0], context, server_port), daemon=True).start()


def _carry(accepted, context, server_port):
    """Carry both directions in one thread, because two threads may not share a TLS connection."""
    with (
        suppress(OSError),
        accepted,
        context.wrap_socket(accepted, server_side=True) as client,
        socket.create_connection(("127.0.0.1", server_port)) as server,
    ):
        while True:
            source = select.select([client, server], [], [])[0][0]
            if not (data := source.recv(_READ_BYTES)):
                return
            (server if source is client else client).sendall(data)
