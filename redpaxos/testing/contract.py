"""The tests that every transport has to pass while its network is healthy. They need pytest."""

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial, wraps
from random import Random

import pytest

from redpaxos.channels.names import Channels
from redpaxos.testing.deadlines import interrupted_after, run_within
from redpaxos.testing.inbox import DEADLINE_SECONDS, Inbox
from redpaxos.transport.base import Transport, TransportClosedError, TransportError, limit_of
from redpaxos.transport.custom import OwnTransport, open_own
from redpaxos.transport.pieces import LARGE_FRAME_BYTES

MakeTransport = Callable[[], Transport]

# Payloads that a careless transport alters: empty, binary, shaped like the Redis protocol, and large.
_PAYLOADS = [b"", b"\x00", b"\r\n", b"*3\r\n$7\r\nmessage\r\n", bytes(range(256)), b"\xff" * 1_000_000]


def _payloads_for(transport: Transport) -> list[bytes]:
    """Return the test payloads, shortened to the transport's declared limit."""
    return [payload[: limit_of(transport) or None] for payload in _PAYLOADS]


def _with_deadlines[Class: type](tests: Class) -> Class:
    """Make each test of a class fail if a call blocks. The deadlines inside a test expire first, and say more."""

    def bounded(test: Callable[..., None]) -> Callable[..., None]:
        @wraps(test)
        def run(*arguments: object, **fixtures: object) -> None:
            with interrupted_after(4 * DEADLINE_SECONDS):
                test(*arguments, **fixtures)

        return run

    for name, test in list(vars(tests).items()):
        if name.startswith("test_"):
            setattr(tests, name, bounded(test))
    return tests


@_with_deadlines
class TransportContract:
    """Inherit these tests, and add a fixture `open_transport`. It returns a function that opens a new endpoint::

        class TestMyTransport(TransportContract):
            @pytest.fixture
            def open_transport(self):
                return lambda: MyTransport("localhost")

    The tests use the transport as nodes do, through the wrapper that redpaxos adds to its three methods. They use only
    channel names that a cluster would use. Those names consist of letters, digits and `. _ - : / { }`, and have a `*`
    only after a final colon.
    """

    @pytest.fixture
    def make(self, open_transport: OwnTransport) -> Iterator[MakeTransport]:
        """Yield a function that opens endpoints, and close them after the test."""

        def open_one() -> Transport:
            transport = open_own(open_transport)
            opened.callback(interrupted_after(DEADLINE_SECONDS)(transport.close))
            return transport

        with ExitStack() as opened:
            yield open_one

    def test_a_large_frame_arrives(self, make: MakeTransport) -> None:
        inbox = Inbox()
        channels = Channels("demo")
        receiver = make()
        sender = make()
        receiver.subscribe(channels.incoming("n2"), inbox.deliver)
        payload = Random(0).randbytes(LARGE_FRAME_BYTES)  # Compression must not hide a limit.
        advice = "set the transport's max_payload_bytes to the largest payload that its broker carries"
        try:
            with interrupted_after(2 * DEADLINE_SECONDS):
                sender.publish(channels.outgoing("n2", "n1"), payload)
            is_unaltered = inbox.wait_for(1, DEADLINE_SECONDS)[0][1] == payload
        except (AssertionError, TransportError) as error:
            raise AssertionError(f"a frame of {len(payload):,} bytes did not arrive: {advice}") from error
        assert is_unaltered, f"a frame of {len(payload):,} bytes was altered: {advice}"

    def test_payloads_arrive_unaltered(self, make: MakeTransport) -> None:
        inbox = Inbox()
        receiver = make()
        sender = make()
        receiver.subscribe("news", inbox.deliver)
        payloads = _payloads_for(sender)
        for payload in payloads:
            sender.publish("news", payload)
        assert inbox.wait_for(len(payloads)) == [("news", payload) for payload in payloads]

    def test_a_subscription_is_in_force_when_subscribe_returns(self, make: MakeTransport) -> None:
        receiver = make()
        sender = make()
        for number in range(20):
            inbox = Inbox()
            receiver.subscribe(f"late-{number}", inbox.deliver)
            sender.publish(f"late-{number}", b"x")
            inbox.wait_for(1)

    def test_payloads_published_together_arrive_in_order_each_on_its_channel(self, make: MakeTransport) -> None:
        inbox = Inbox()
        receiver = make()
        sender = make()
        receiver.subscribe("news:*", inbox.deliver)
        frames = [(f"news:{number % 3}", payload) for number, payload in enumerate(_payloads_for(sender))]
        sender.publish_together(frames)
        assert inbox.wait_for(len(frames)) == frames

    def test_a_publisher_hears_itself(self, make: MakeTransport) -> None:
        inbox = Inbox()
        transport = make()
        transport.subscribe("self", inbox.deliver)
        transport.publish("self", b"hello")
        assert inbox.wait_for(1) == [("self", b"hello")]

    def test_every_subscriber_of_a_channel_hears_it_in_one_endpoint_and_in_several(self, make: MakeTransport) -> None:
        here = make()
        there = make()
        inboxes = [Inbox(), Inbox(), Inbox()]
        here.subscribe("all", inboxes[0].deliver)
        here.subscribe("all", inboxes[1].deliver)
        there.subscribe("all", inboxes[2].deliver)
        here.publish("all", b"1")
        assert [inbox.wait_for(1) for inbox in inboxes] == [[("all", b"1")]] * 3

    def test_other_channels_are_not_heard(self, make: MakeTransport) -> None:
        inbox = Inbox()
        transport = make()
        transport.subscribe("mine", inbox.deliver)
        # A publisher's messages arrive in order, so a wrong delivery would precede the right one.
        for channel in ("min", "mine2", "Mine", "mine:2", "other"):
            transport.publish(channel, b"not for me")
        transport.publish("mine", b"for me")
        assert inbox.wait_for(1) == [("mine", b"for me")]

    def test_a_name_with_a_final_star_hears_every_channel_with_that_prefix(self, make: MakeTransport) -> None:
        inbox = Inbox()
        receiver = make()
        sender = make()
        receiver.subscribe("node:*", inbox.deliver)
        for channel in ("node:1", "other", "node", "nodes:1", "node:1:2", "node:n/2"):
            sender.publish(channel, b"x")
        assert [channel for channel, _ in inbox.wait_for(3)] == ["node:1", "node:1:2", "node:n/2"]

    def test_a_payload_that_fits_a_name_and_a_prefix_is_delivered_once_for_each(self, make: MakeTransport) -> None:
        exact = Inbox()
        prefix = Inbox()
        transport = make()
        transport.subscribe("both:1", exact.deliver)
        transport.subscribe("both:*", prefix.deliver)
        transport.publish("both:1", b"x")
        transport.publish("both:2", b"end")
        assert prefix.wait_for(2) == [("both:1", b"x"), ("both:2", b"end")]
        assert exact.wait_for(1) == [("both:1", b"x")]

    def test_a_star_alone_hears_everything_that_users_publish(self, make: MakeTransport) -> None:
        """The `*` directly follows the cluster's name, as in the pattern that `redpaxos trace` subscribes to."""
        inbox = Inbox()
        receiver = make()
        sender = make()
        channels = Channels("demo")
        receiver.subscribe(channels.everything(), inbox.deliver)
        frames = [(channels.outgoing("everyone", "n1"), b"1"), (channels.outgoing("n2/desk", "client-7"), b"2")]
        for channel, payload in frames:
            sender.publish(channel, payload)
        assert inbox.wait_for(2) == frames

    @pytest.mark.parametrize("name", ["a.b", "a_b", "a-b", "a/b", "a:b", "{a.0}:b", "Ab"])
    def test_names_mean_themselves(self, make: MakeTransport, name: str) -> None:
        exact = Inbox()
        prefix = Inbox()
        transport = make()
        transport.subscribe(name, exact.deliver)
        transport.subscribe(f"{name}:*", prefix.deliver)
        # A transport that replaces characters for its broker must still distinguish these.
        for near_miss in sorted({"a", "ab", "aXb", "a.b", "a_b", "a-b", "a/b", "a:b", "a.0:b"} - {name}):
            transport.publish(near_miss, b"near miss")
            transport.publish(f"{near_miss}:more", b"near miss")
        transport.publish(name, b"exact")
        transport.publish(f"{name}:more", b"longer")
        assert prefix.wait_for(1) == [(f"{name}:more", b"longer")]
        assert exact.wait_for(1) == [(name, b"exact")]

    def test_one_publisher_is_heard_in_order(self, make: MakeTransport) -> None:
        inbox = Inbox()
        receiver = make()
        sender = make()
        receiver.subscribe("order", inbox.deliver)
        payloads = [str(number).encode() for number in range(2000)]
        for payload in payloads:
            sender.publish("order", payload)
        inbox.wait_for(len(payloads))
        assert inbox.payloads == payloads

    def test_many_threads_may_publish_and_each_is_heard_in_its_own_order(self, make: MakeTransport) -> None:
        inbox = Inbox()
        receiver = make()
        sender = make()
        receiver.subscribe("busy", inbox.deliver)

        def publish_all(name: int) -> None:
            for number in range(200):
                sender.publish("busy", b"%d %d" % (name, number))

        run_within(3 * DEADLINE_SECONDS, [partial(publish_all, name) for name in range(8)])
        inbox.wait_for(8 * 200)
        for name in range(8):
            own = [payload for payload in inbox.payloads if payload.startswith(b"%d " % name)]
            assert own == [b"%d %d" % (name, number) for number in range(200)]

    def test_many_threads_may_subscribe(self, make: MakeTransport) -> None:
        receiver = make()
        sender = make()
        inboxes = {f"topic:{number}:{end}": Inbox() for number in range(30) for end in ("n1", "*")}
        run_within(3 * DEADLINE_SECONDS, [partial(receiver.subscribe, name, inboxes[name].deliver) for name in inboxes])
        for name in inboxes:
            sender.publish(name.replace("*", "n1"), b"x")
        # Each topic is published twice: for its own name, and for its name with the star.
        for inbox in inboxes.values():
            inbox.wait_for(2)

    def test_deliver_is_one_call_at_a_time(self, make: MakeTransport) -> None:
        inside = threading.Lock()
        done = Inbox()
        overlaps: list[bytes] = []
        receiver = make()
        senders = [make() for _ in range(4)]

        def deliver(channel: str, payload: bytes) -> None:
            # The lock is taken only while another call of this function runs.
            if not inside.acquire(blocking=False):
                overlaps.append(payload)
                return
            done.deliver(channel, payload)
            inside.release()

        def publish_often(sender: Transport) -> None:
            for _ in range(100):
                sender.publish("single:1", b"x")

        receiver.subscribe("single:1", deliver)
        receiver.subscribe("single:*", deliver)
        run_within(3 * DEADLINE_SECONDS, [partial(publish_often, sender) for sender in senders])
        done.wait_for(800)  # Four senders, 100 payloads each, and two subscriptions.
        assert not overlaps

    def test_a_deliver_may_publish(self, make: MakeTransport) -> None:
        inbox = Inbox()
        here = make()
        there = make()
        here.subscribe("ping", lambda _, payload: here.publish("pong", payload))
        # Each round trip shortens the payload by one byte, and the empty one ends the game.
        there.subscribe("pong", lambda _, payload: there.publish("ping", payload[1:]) if payload else None)
        here.subscribe("pong", inbox.deliver)
        there.publish("ping", b"12345")
        inbox.wait_for(6)
        assert inbox.payloads == [b"12345", b"2345", b"345", b"45", b"5", b""]

    def test_a_deliver_that_raises_harms_nobody_else(
        self, make: MakeTransport, caplog: pytest.LogCaptureFixture
    ) -> None:
        inbox = Inbox()
        raising = Inbox()
        transport = make()

        def raise_always(channel: str, payload: bytes) -> None:
            raising.deliver(channel, payload)
            raise ZeroDivisionError

        transport.subscribe("bad", raise_always)
        transport.subscribe("bad", inbox.deliver)
        transport.publish("bad", b"1")
        transport.publish("bad", b"2")
        inbox.wait_for(2)
        raising.wait_for(2)  # Subscriptions may be served in any order. By now the first error is logged.
        assert "a subscriber of 'bad' raised" in caplog.text

    def test_nothing_is_delivered_after_close(self, make: MakeTransport) -> None:
        inbox = Inbox()
        other_inbox = Inbox()
        leaving = make()
        staying = make()
        leaving.subscribe("late", inbox.deliver)
        staying.subscribe("late", other_inbox.deliver)

        def publish_often() -> None:
            for _ in range(500):
                staying.publish("late", b"x")

        flood = threading.Thread(target=publish_often, daemon=True)
        flood.start()
        inbox.wait_for(1)
        leaving.close()
        count = len(inbox.deliveries)
        flood.join()
        other_inbox.wait_for(500)
        assert len(inbox.deliveries) == count

    def test_close_may_be_called_twice_and_from_within_a_deliver(self, make: MakeTransport) -> None:
        closed = threading.Event()
        transport = make()

        def close_it(channel: str, payload: bytes) -> None:
            transport.close()
            closed.set()

        transport.subscribe("end", close_it)
        transport.publish("end", b"")
        assert closed.wait(DEADLINE_SECONDS)
        transport.close()
        transport.close()

    def test_a_closed_transport_refuses_to_publish_and_to_subscribe(self, make: MakeTransport) -> None:
        transport = make()
        transport.close()
        with pytest.raises(TransportClosedError):
            transport.publish("x", b"")
        with pytest.raises(TransportClosedError):
            transport.subscribe("x", Inbox().deliver)

    def test_close_leaves_no_thread_behind(self, make: MakeTransport) -> None:
        before = set(threading.enumerate())
        transport = make()
        transport.subscribe("x", Inbox().deliver)
        transport.close()
        for thread in set(threading.enumerate()) - before:
            thread.join(DEADLINE_SECONDS)
            assert not thread.is_alive(), (
                f"close() must stop the transport's threads, but {thread.name} is still running"
            )
