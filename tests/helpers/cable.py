"""A transport that a test can cut."""

from redpaxos.transport.memory import MemoryTransport


class Cable(MemoryTransport):
    """A transport that loses what it sends while it is cut."""

    is_cut = False

    def publish(self, channel, payload):
        if not self.is_cut:
            super().publish(channel, payload)
