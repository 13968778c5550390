"""Connect redpaxos_nats.py to the first server of a URL that accepts it.

nats://HOST:4222                    one server
nats://USER:PASSWORD@A,B,C          a cluster, whose servers are tried in order; a login without a colon is a token
nats://A,nats://B,nats://C          a cluster in NATS's own notation, in which each URL has its own login
nats+tls://A,B,C                    demands TLS; SSL_CERT_FILE can name a private certificate authority
"""

import re
import ssl
from contextlib import suppress
from importlib.metadata import version
from urllib.parse import unquote

import nats


def servers_in(url):
    """Yield the address and the login of each server."""
    for each in re.split(r",(?=[\w+]+://)", url):
        login, _, hosts = each.partition("://")[2].rpartition("@")
        for host in hosts.split(","):
            yield f"nats://{host.strip()}", login


def credentials(login, decode):
    user, colon, password = login.partition(":")
    return {"user": decode(user), "password": decode(password)} if colon else {"token": decode(user) or None}


def tls_context(url):
    """Return a context for all servers if any scheme demands TLS, and otherwise None."""
    schemes = set(re.findall(r"(?:^|,)([\w+]+)://", url.lower()))
    if schemes == {"nats"}:
        return None
    if not schemes or not schemes <= {"nats", "nats+tls"}:
        raise ValueError("a URL must begin with nats:// or nats+tls://")
    if [int(number) for number in version("nats-py").split(".")[:2]] < [2, 17]:
        raise ValueError("nats+tls:// needs nats-py 2.17 or later, which refuses a server without TLS")
    return ssl.create_default_context()


def attempts(url):
    """Return the address and the options of each attempt to connect."""
    if not isinstance(url, str) or not re.match(r"nats(\+\w+)?://", url.lower()):
        return [(url, {})]  # Any other form that nats-py takes, such as a list.
    tls = {"tls": tls_context(url)}
    servers = list(servers_in(url))
    decoded = [(address, credentials(login, unquote) | tls) for address, login in servers]
    # A percent sign may also be an unescaped part of the password.
    literal = [(address, credentials(login, str) | tls) for address, login in servers if unquote(login) != login]
    return decoded + literal


async def connect(url, transport):
    """Try each server, with a new `transport.client`. Given the whole list, nats-py would give up at a frozen one."""
    options = {"allow_reconnect": False, "max_reconnect_attempts": 1, "reconnect_time_wait": 0}
    # Without flush_timeout, a publish waits forever if the broker dies while the buffer is full.
    options |= {"flush_timeout": 2, "error_cb": transport.note_error}
    errors = []
    for address, own_options in attempts(url):
        client = nats.NATS()
        transport.client = client
        transport.error = None
        try:
            await client.connect(address, **own_options, **options)
        except Exception as error:
            errors.append(transport.error or error)
        else:
            return
        with suppress(Exception):
            await client.close()
    # A rejected login or certificate explains more than a server that is down.
    raise min(errors, key=lambda error: isinstance(error, ConnectionError | TimeoutError))
