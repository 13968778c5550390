"""An actor's inbox bounds the messages from the network, and keeps all others."""

from types import SimpleNamespace

from redpaxos.actors.inbox import LIMIT_BYTES, Inbox
from redpaxos.actors.messages import Receipt, public_message
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages import wire


def accept(slot, size_bytes=LIMIT_BYTES // 2):
    return public_message(LOG, "p1", Receipt(None, size_bytes, print, wire.Accept(Ballot(1, "p1"), slot, b"", 0)))


def test_a_full_inbox_drops_only_paxos_messages_and_keeps_the_order():
    inbox = Inbox("a1")
    for slot in range(3):
        inbox.put_from_network(accept(slot))
        inbox.put(SimpleNamespace(message="call", reply_to=None))
    taken = [inbox.get().message for _ in range(inbox.qsize())]
    assert [getattr(message, "slot", message) for message in taken] == [0, "call", 1, "call", "call"]
    inbox.put_from_network(accept(3))
    assert (inbox.qsize(), inbox.dropped_count) == (1, 1)


def test_a_message_that_did_not_fit_can_arrive_again_and_a_copy_is_not_counted_as_dropped():
    inbox = Inbox("a1")
    for slot in (0, 1, 2, 1):
        inbox.put_from_network(accept(slot), slot)
    assert (inbox.get().message.slot, inbox.dropped_count) == (0, 1)
    inbox.put_from_network(accept(2), 2)
    assert [inbox.get().message.slot for _ in range(inbox.qsize())] == [1, 2]


def test_a_hung_actor_collects_a_bounded_number_of_callbacks():
    inbox, calls = Inbox("a1"), []
    inbox.put_from_network(accept(0), "key")
    for _ in range(1000):
        inbox.call_after(bool, lambda: calls.append(None))
    inbox.get()
    inbox.note_passed_on()
    assert len(calls) == 256
