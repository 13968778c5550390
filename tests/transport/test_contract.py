"""Test the contract of the interface with every transport; conftest.py has the fixture that opens them."""

import pytest

from redpaxos.testing.contract import TransportContract
from redpaxos.testing.inbox import Inbox


class TestEveryTransport(TransportContract):
    def test_the_threads_have_ended_when_close_returns(self, make, watch_threads):
        threads = watch_threads()
        transport = make()
        transport.subscribe("x", Inbox().deliver)
        transport.close()
        assert not threads.running()

    def test_a_prefix_may_be_empty_or_a_whole_name(self, make):
        everything, some = Inbox(), Inbox()
        receiver, sender = make(), make()
        receiver.subscribe("*", everything.deliver)
        receiver.subscribe("node:*", some.deliver)
        channels = ["anything", "at all", "node:", "node:*"]
        for channel in channels:
            sender.publish(channel, b"x")
        assert [channel for channel, _ in everything.wait_for(4)] == channels
        assert [channel for channel, _ in some.wait_for(2)] == channels[2:]

    @pytest.mark.parametrize("name", ["Grüße 東京 🚀", "a b\tc\r\nd", "[ab]?\\*c", "a*b", "\x00", "back\\slash"])
    def test_unusual_channel_names_are_matched_literally(self, make, name):
        exact, prefix = Inbox(), Inbox()
        transport = make()
        transport.subscribe(name, exact.deliver)
        transport.subscribe(name + "*", prefix.deliver)
        for near_miss in ("", "a", "aXb", "axc", "b?", "[ab]X\\zc", "backslash"):
            transport.publish(near_miss, b"near miss")
        transport.publish(name, b"exact")
        transport.publish(name + "more", b"longer")
        assert prefix.wait_for(2) == [(name, b"exact"), (name + "more", b"longer")]
        assert exact.deliveries == [(name, b"exact")]
