"""A client takes each frame of a node once."""

from redpaxos.channels.names import Channels
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import Envelope, GroupMessage
from redpaxos.protocol.messages.wire import LeaderInfo
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.rpc.connection import LEADERS
from tests.rpc.rig import CODEC, Rig

NODE, CLONE = 3, 4


def test_a_clone_with_a_higher_incarnation_does_not_silence_its_node():
    connection, heard = Rig().engine.connection, []
    connection.listen(LEADERS, lambda _, message: heard.append(message.incarnation))
    channel = Channels("test").outgoing("client-1", "n2")
    for incarnation, sequence in ((CLONE, 1), (NODE, 1), (NODE, 1), (CLONE, 1), (NODE, 2)):
        messages = (GroupMessage(LOG, LeaderInfo("", incarnation, ())),)
        envelope = Envelope("test", "n2", "", "", incarnation, sequence, messages, offer=RELEASE)
        connection.receive(channel, CODEC.encode(envelope, channel))
    assert heard == [CLONE, NODE, NODE]
