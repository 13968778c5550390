"""Run the contract over two servers, the first of which is killed in the middle of each test."""

from itertools import count

from redpaxos.transport.open import open_transport
from tests.helpers.inbox import wait_until


class DyingServer:
    """Makes endpoints over two servers, and kills the first before the second payload is published."""

    def __init__(self, dying, surviving):
        self._dying = dying
        self._urls = [dying.url, surviving.url]
        self._numbers = count(1)

    def endpoint(self):
        """Return a new endpoint."""
        transport = open_transport(self._urls)
        # Opening waits for only one server, which may be the dying one.
        wait_until(lambda: not transport.stats().servers[1].problem, "the surviving server is connected")
        return Numbered(transport, self._next_number)

    def _next_number(self):
        number = next(self._numbers)
        if number == 2:
            self._dying.kill()
        return number.to_bytes(4)


class Numbered:
    """Numbers payloads and drops duplicates, as actors do: the interface allows a copy from each server."""

    def __init__(self, transport, next_number):
        self._transport = transport
        self._next_number = next_number
        self.close = transport.close

    def subscribe(self, channel, deliver):
        seen = set()

        def deliver_once(channel, payload):
            if payload[:4] not in seen:
                seen.add(payload[:4])
                deliver(channel, payload[4:])

        self._transport.subscribe(channel, deliver_once)

    def publish(self, channel, payload):
        self._transport.publish(channel, self._next_number() + payload)

    def publish_together(self, frames):
        self._transport.publish_together([(channel, self._next_number() + payload) for channel, payload in frames])
