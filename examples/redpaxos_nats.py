"""A transport for NATS. It needs nats-py, and this directory in PYTHONPATH. nats_servers.py lists the URLs.

A subject is a channel's name with its colons and dots swapped, so proposals go to `redpaxos.CLUSTER.propose`.
"""

import asyncio
import threading
from concurrent.futures import Future
from contextlib import suppress

import nats
from nats_servers import connect
from nats_warnings import Warnings

SWAP = str.maketrans(":.*>", ".:>*")
BACKLOG_BYTES = 64 * 1024 * 1024


class Transport(Warnings):
    """One connection, with an event loop on its own thread. redpaxos opens another instance after an outage."""

    def __init__(self, url):
        super().__init__()
        self.outgoing = asyncio.Queue()
        self.queued_bytes = self.sent_bytes = 0  # Two totals, so that each has only one writer.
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
        return [subject.translate(SWAP) for subject in self.denied_subjects()]

    def _require_connection(self):
        if self.client.is_closed:
            raise ConnectionError(self.client.last_error or "the connection is closed")

    async def _run(self, url, connected):
        try:
            await connect(url, self)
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

    async def _subscribe(self, channel, deliver):
        async def receive(message):
            deliver(message.subject.translate(SWAP), message.data)

        try:
            self.subscriptions[receive] = await self.client.subscribe(channel.translate(SWAP), cb=receive)
            await self.client.flush()
            await self.client.flush()  # The first PING may overtake the subscription in nats-py's buffer.
        finally:
            self._require_connection()  # nats-py disconnects at the server's limit on subscriptions.
