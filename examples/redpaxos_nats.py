"""A transport for NATS. It needs nats-py, and this directory in PYTHONPATH.

    nats://HOST:4222                    one server
    nats://USER:PASSWORD@A,B,C          a cluster, whose servers are tried in order; a login without a colon is a token
    nats://A,nats://B,nats://C          a cluster in NATS's own notation, in which each URL has its own login
    nats+tls://A,B,C                    demands TLS; SSL_CERT_FILE can name a private certificate authority

A subject is a channel's name with its colons and dots swapped, so proposals go to `redpaxos.CLUSTER.propose`.
"""

import asyncio
import logging
import re
import ssl
import threading
import time
from concurrent.futures import Future
from contextlib import suppress
from importlib.metadata import version
from urllib.parse import unquote

import nats

log = logging.getLogger("redpaxos.transport.nats")

SWAP = str.maketrans(":.*>", ".:>*")
BACKLOG_BYTES = 64 * 1024 * 1024
DENIAL = re.compile(r'permissions violation for (publish|subscription) to "(.+?)"')  # nats-py lowers its case.
RESUBSCRIBE_SECONDS = 3
REMEMBER_SECONDS = 60  # A denied publish is reported for this long, and a warning is not repeated sooner.
REMEMBER_COUNT = 100  # Publishers choose the subjects of their replies, so there may be any number of them.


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


def unexpired(deadlines):
    return {key: deadline for key, deadline in deadlines.items() if deadline > time.monotonic()}


class Transport:
    """One connection, with an event loop on its own thread. redpaxos opens another instance after an outage."""

    def __init__(self, url):
        self.client = nats.NATS()
        self.outgoing = asyncio.Queue()
        self.queued_bytes = self.sent_bytes = 0  # Two totals, so that each has only one writer.
        self.error = None
        self._subscriptions = {}  # By callback.
        self._retries = {}  # By subject: the task that will subscribe again.
        self._denied_until = {}  # By subject. Other threads read it, so it is replaced instead of changed.
        self._quiet_until = {}  # By warning.
        connected = Future()
        self.thread = threading.Thread(target=lambda: asyncio.run(self._run(url, connected)), daemon=True)
        self.thread.start()
        self.loop = connected.result()
        self.max_payload_bytes = self.client.max_payload

    def subscribe(self, channel, deliver):
        asyncio.run_coroutine_threadsafe(self._subscribe(channel, deliver), self.loop).result(timeout=30)

    def publish(self, channel, payload):
        self._require_connection()
        if self.queued_bytes - self.sent_bytes > BACKLOG_BYTES:
            raise BufferError("the broker is too slow")
        self.queued_bytes += len(payload)
        self.loop.call_soon_threadsafe(self.outgoing.put_nowait, (channel.translate(SWAP), payload))

    def close(self):
        self.loop.call_soon_threadsafe(self.outgoing.put_nowait, None)
        if threading.current_thread() is not self.thread:
            self.thread.join()

    @property
    def denied_by_broker(self):
        return [subject.translate(SWAP) for subject in unexpired(self._denied_until)]

    def _require_connection(self):
        if self.client.is_closed:
            raise ConnectionError(self.client.last_error or "the connection is closed")

    async def _run(self, url, connected):
        try:
            await self._connect(url)
        except Exception as error:
            connected.set_exception(error)
            return
        connected.set_result(asyncio.get_running_loop())
        while message := await self.outgoing.get():
            with suppress(nats.errors.Error):  # A transport may lose messages.
                await self.client.publish(*message)
            self.sent_bytes += len(message[1])
        with suppress(Exception):  # nats-py may raise if it has no connection.
            await self.client.close()

    async def _connect(self, url):
        """Try each server. Given the whole list, nats-py would give up at a frozen one."""
        options = {"allow_reconnect": False, "max_reconnect_attempts": 1, "reconnect_time_wait": 0}
        # Without flush_timeout, a publish waits forever if the broker dies while the buffer is full.
        options |= {"flush_timeout": 2, "error_cb": self._note_error}
        if not isinstance(url, str) or not re.match(r"nats(\+\w+)?://", url.lower()):
            return await self.client.connect(url, **options)  # Any other form that nats-py takes, such as a list.
        options["tls"] = tls_context(url)
        servers = list(servers_in(url))
        attempts = [(address, credentials(login, unquote)) for address, login in servers]
        # A percent sign may also be an unescaped part of the password.
        attempts += [(address, credentials(login, str)) for address, login in servers if unquote(login) != login]
        errors = []
        for address, login in attempts:
            self.error = None
            try:
                return await self.client.connect(address, **login, **options)
            except Exception as error:
                errors.append(self.error or error)
            with suppress(Exception):
                await self.client.close()
            self.client = nats.NATS()
        # A rejected login or certificate explains more than a server that is down.
        raise min(errors, key=lambda error: isinstance(error, ConnectionError | TimeoutError))

    async def _subscribe(self, channel, deliver):
        async def receive(message):
            deliver(message.subject.translate(SWAP), message.data)

        try:
            self._subscriptions[receive] = await self.client.subscribe(channel.translate(SWAP), cb=receive)
            await self.client.flush()
            await self.client.flush()  # The first PING may overtake the subscription in nats-py's buffer.
        finally:
            self._require_connection()  # nats-py disconnects at the server's limit on subscriptions.

    async def _resubscribe(self, subject):
        """NATS does not restore a denied subscription when its permission is granted."""
        await asyncio.sleep(RESUBSCRIBE_SECONDS)
        del self._retries[subject]
        with suppress(nats.errors.Error):
            for receive, subscription in list(self._subscriptions.items()):
                if subscription.subject.lower() == subject:
                    await subscription.unsubscribe()
                    self._subscriptions[receive] = await self.client.subscribe(subscription.subject, cb=receive)

    async def _note_error(self, error):
        """Report the errors that NATS sends without failing any call."""
        self.error = error
        if isinstance(error, nats.errors.SlowConsumerError):
            self._warn(f"NATS drops messages on {error.sub.subject!r}, because this process is too slow")
        elif denial := DENIAL.search(str(error).lower()):
            self._note_denial(*denial.groups())

    def _note_denial(self, action, subject):
        self._warn(f"NATS denies a {action} to {subject!r}: check this user's permissions")
        denied = unexpired(self._denied_until)
        if action == "subscription":
            denied[subject] = time.monotonic() + 3 * RESUBSCRIBE_SECONDS
            if subject not in self._retries:
                self._retries[subject] = asyncio.create_task(self._resubscribe(subject))
        elif len(denied) < REMEMBER_COUNT:
            denied[subject] = time.monotonic() + REMEMBER_SECONDS
        self._denied_until = denied

    def _warn(self, warning):
        self._quiet_until = unexpired(self._quiet_until)
        if warning not in self._quiet_until and len(self._quiet_until) < REMEMBER_COUNT:
            self._quiet_until[warning] = time.monotonic() + REMEMBER_SECONDS
            log.warning("%s", warning)
