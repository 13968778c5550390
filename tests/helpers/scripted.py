"""A cluster without nodes: n1 claims to lead, and the test responds to the client's other messages."""

from collections.abc import Callable
from itertools import count

import pytest

from redpaxos.channels.names import Channels
from redpaxos.protocol.messages.codec import Codec, Envelope, GroupMessage
from redpaxos.protocol.messages.wire import FindLeader, LeaderInfo, WireMessage
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.transport.memory import MemoryTransport

_publish, _numbers = MemoryTransport.publish, count(1)


def script(monkeypatch: pytest.MonkeyPatch, act: Callable[[WireMessage], WireMessage | None]) -> None:
    """Let n1 lead, and call `act` when the client publishes any other message. Its result is n1's response."""
    codec = Codec("test", b"")

    def spy(transport: MemoryTransport, channel: str, payload: bytes) -> None:
        (group_message,) = codec.decode(payload, channel).messages
        answer = LeaderInfo("n1", 1) if isinstance(group_message.message, FindLeader) else act(group_message.message)
        if answer is not None:
            envelope = Envelope(
                "test", "n1", "", "", 1, next(_numbers), (GroupMessage(group_message.group, answer),), offer=RELEASE
            )
            _publish(transport, Channels("test").outgoing(Channels.sender(channel), "n1"), codec.encode(envelope))

    monkeypatch.setattr(MemoryTransport, "publish", spy)
