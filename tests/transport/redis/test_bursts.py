"""A burst on the bulk channel arrives whole and in order, and other messages on its connection overtake it."""

import random
import time
from contextlib import ExitStack
from ipaddress import ip_address
from itertools import pairwise
from types import SimpleNamespace

import hiredis
import pytest
import redis
from cryptography.x509 import IPAddress

from redpaxos.transport.base import TransportError
from redpaxos.transport.bookmarks import Bookmark, bookmark_channel, subscribe_to_bookmarks
from redpaxos.transport.credentials import WithLogin
from redpaxos.transport.redis import bursts, polled
from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.subscriptions import make_subscription
from redpaxos.transport.redis.urls import find_addresses
from redpaxos.transport.redis.waiting import SelectPoller
from tests.helpers.servers import RedisServer, Sentinel
from tests.helpers.tls import tls_proxy, write_certificate

pytestmark = [pytest.mark.slow, pytest.mark.server]

DEADLINE_SECONDS = 30
_PUBLISH_NUMBERS = "for number = 1, ARGV[1] do redis.call('PUBLISH', 'bulk', string.format('%090d', number)) end"


class Receiver:
    """A polled transport on the test's thread, with the channels `bulk` and `votes`."""

    def __init__(self, servers):
        self.transport = PolledTransport(find_addresses(servers), wants_bulk=True)
        self.payloads = []
        self.list_sizes = []
        self.offered = []
        # For each vote, how many payloads of `bulk` had come before it.
        self.votes = []
        self.transport.offer_single_payloads(self._deliver, self._offer)
        self.transport.subscribe_bulk("bulk", self._deliver, self._deliver_many)
        subscribe_to_bookmarks(self.transport, "bulk", self._deliver)
        self.transport.subscribe("votes", lambda *_: self.votes.append(len(self.payloads)))
        self.poll_until(lambda: not self.transport.stats().problem)

    def poll_until(self, holds):
        deadline = time.monotonic() + DEADLINE_SECONDS
        while not holds():
            assert time.monotonic() < deadline, self.transport.stats()
            self.transport.poll(0.01)

    def expect_burst(self, server, count=100):
        """Publish a burst, and check that each payload arrives once and in order."""
        self.payloads.clear()
        publish_burst(server, count)
        server.cli("PUBLISH", "bulk", "end")
        self.poll_until(lambda: self.payloads[-1:] == [b"end"])
        assert self.payloads == [*numbers(count), b"end"]

    def _deliver(self, _channel, payload):
        self.payloads.append(payload)

    def _offer(self, channel, payload):
        self.offered.append((channel, payload))
        self.payloads.append(payload)

    def _deliver_many(self, payloads):
        self.list_sizes.append(len(payloads))
        self.payloads += payloads


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.fixture
def receive(stack):
    def open_receiver(servers):
        receiver = Receiver(servers)
        stack.callback(receiver.transport.free)
        return receiver

    return open_receiver


def publish_burst(server, count):
    server.cli("EVAL", _PUBLISH_NUMBERS, 0, count)


def numbers(count):
    return [b"%090d" % number for number in range(1, count + 1)]


def subscribers(server):
    with redis.Redis.from_url(server.unix_url) as client:
        return client.client_list(_type="pubsub")


def queue_burst(monkeypatch, server, receiver, count=1000):
    """Publish a burst and a vote, and poll until the vote has arrived and most of the burst is queued.

    Afterwards, each poll delivers one queued payload.
    """
    monkeypatch.setattr(bursts, "PART_COUNT", 1)
    publish_burst(server, count)
    server.cli("PUBLISH", "votes", "yes")
    with monkeypatch.context() as paused:
        # Stop the polls from delivering queued payloads, or they would empty the queue whenever the server is slow.
        paused.setattr(bursts.BurstQueue, "deliver_parts", lambda _: None)
        receiver.poll_until(lambda: receiver.votes)
    assert len(receiver.payloads) < count / 2


def test_a_bookmark_keeps_its_place_in_a_burst_and_outside_one(monkeypatch, server, receive):
    receiver = receive(server.url)
    server.cli("PUBLISH", bookmark_channel("bulk"), "first")
    receiver.poll_until(lambda: receiver.payloads)
    queue_burst(monkeypatch, server, receiver)
    server.cli("PUBLISH", bookmark_channel("bulk"), "m" * 1000)
    server.cli("PUBLISH", "bulk", "end")
    receiver.poll_until(lambda: receiver.payloads[-1] == b"end")
    names = [("bookmark", each.name) if type(each) is Bookmark else each for each in receiver.payloads]
    assert names == [("bookmark", b"first"), *numbers(1000), ("bookmark", b"m" * 128), b"end"]


def test_a_vote_overtakes_a_burst_which_arrives_whole_in_bounded_lists(monkeypatch, server, receive):
    receiver = receive(server.url)
    queue_burst(monkeypatch, server, receiver, count=50_000)
    monkeypatch.setattr(bursts, "PART_COUNT", 200)
    receiver.list_sizes.clear()
    receiver.transport.poll(0)
    assert receiver.list_sizes == [200], "one poll delivers one part"
    receiver.poll_until(lambda: len(receiver.payloads) == 50_000)
    assert receiver.payloads == numbers(50_000)
    assert max(receiver.list_sizes) == 200
    assert len(subscribers(server)) == 1


def test_parts_stay_below_twice_the_limit_when_reads_have_uneven_sizes(monkeypatch):
    monkeypatch.setattr(bursts, "PART_COUNT", 200)
    parts = []
    subscriptions = SimpleNamespace(dispatch_many=lambda _server, _subscription, part: parts.append(part))
    queue = bursts.BurstQueue(subscriptions, make_subscription("bulk"))
    payloads = numbers(1049)
    queue.take_from(0, [bursts.Run(payloads[:599])])
    queue.take_from(0, [bursts.Run(payloads[599:])])
    while queue.waiting:
        queue.deliver_parts()
    assert [len(part) for part in parts] == [200, 200, 399, 200, 50]
    assert [payload for part in parts for payload in part] == payloads


def test_a_proposal_is_delivered_before_the_later_message_that_it_was_chosen(server, receive):
    receiver = receive(server.unix_url)
    publish_burst(server, 10)
    server.cli("PUBLISH", "votes", "yes")
    server.cli("PING")  # The server has sent both by now.
    receiver.poll_until(lambda: receiver.votes)
    assert receiver.votes == [10]


def test_a_single_payload_is_offered(server, receive):
    receiver = receive(server.url)

    def is_offered():
        server.cli("PUBLISH", "bulk", "lone")
        return receiver.offered

    receiver.poll_until(is_offered)
    assert receiver.offered[0] == ("bulk", b"lone")


def test_a_burst_arrives_without_poll(monkeypatch, server, receive):
    monkeypatch.setattr(polled, "make_poller", SelectPoller)
    receive(server.url).expect_burst(server)


def test_a_burst_arrives_over_tls(stack, server, receive, tmp_path):
    write_certificate(tmp_path / "here", IPAddress(ip_address("127.0.0.1")))
    port = stack.enter_context(tls_proxy(server.port, tmp_path / "here"))
    receiver = receive(f"rediss://127.0.0.1:{port}?ssl_ca_certs={tmp_path / 'here.pem'}")
    receiver.expect_burst(server, 10_000)
    assert receiver.list_sizes


def test_a_burst_arrives_from_the_primary_of_a_sentinel(stack, server, receive):
    sentinel = stack.enter_context(Sentinel(server.port))
    receiver = receive(f"sentinel://127.0.0.1:{sentinel.port}/main")
    receiver.expect_burst(server)
    assert receiver.list_sizes


def test_an_oversize_payload_is_dropped_from_a_burst(monkeypatch, server, receive):
    monkeypatch.setattr(polled, "MAX_PAYLOAD_BYTES", 10)
    receiver = receive(server.url)
    script = "for _, payload in ipairs(ARGV) do redis.call('PUBLISH', 'bulk', payload) end"
    server.cli("EVAL", script, 0, "1", "2", "x" * 11, "3")
    receiver.poll_until(lambda: len(receiver.payloads) >= 3)
    assert (receiver.payloads, receiver.transport.stats().oversize) == ([b"1", b"2", b"3"], 1)


def test_equal_payloads_of_independent_servers_are_all_delivered(stack, server, receive):
    other = stack.enter_context(RedisServer())
    receiver = receive([server.url, other.url])
    for each in (server, other):
        receiver.poll_until(lambda each=each: each.cli("PUBSUB NUMSUB", "bulk") == [(b"bulk", 1)])
        receiver.expect_burst(each)


def test_a_burst_that_one_server_forwards_to_another_is_delivered_once(stack, receive):
    primary = stack.enter_context(RedisServer("--repl-diskless-sync-delay", "0"))
    replica = stack.enter_context(RedisServer("--replicaof", "127.0.0.1", str(primary.port)))
    receiver = receive([primary.url, replica.url])
    receiver.poll_until(lambda: receiver.transport._paths.relays.announcing == (0,))  # noqa: SLF001 - nothing else shows it.
    publish_burst(primary, 100)
    receiver.poll_until(lambda: len(receiver.payloads) >= 100)
    receiver.poll_until(lambda: primary.cli("INFO")["master_repl_offset"] == replica.cli("INFO")["master_repl_offset"])
    replica.cli("PUBLISH", "bulk", "end")
    receiver.poll_until(lambda: b"end" in receiver.payloads)
    assert receiver.payloads == [*numbers(100), b"end"]


def test_a_cut_off_is_reported_and_the_connection_comes_back(server, receive):
    receiver = receive(server.url)
    server.overflow("bulk")
    receiver.poll_until(lambda: receiver.transport.stats().reconnects)
    stats = receiver.transport.stats()
    assert (stats.cuts, "client-output-buffer-limit" in stats.loss) == (1, True)
    receiver.expect_burst(server)


def test_a_single_payload_waits_behind_the_queued_ones(monkeypatch, server, receive):
    receiver = receive(server.url)
    queue_burst(monkeypatch, server, receiver)
    assert receiver.transport.poll_due_at == 0
    server.cli("PUBLISH", "bulk", "end")
    receiver.poll_until(lambda: len(receiver.payloads) >= 1001)
    assert receiver.payloads == [*numbers(1000), b"end"]


def test_queued_payloads_outlast_their_connection(monkeypatch, server, receive):
    receiver = receive(server.url)
    queue_burst(monkeypatch, server, receiver)
    assert server.cli("CLIENT", "KILL", "TYPE", "pubsub") == 1
    receiver.poll_until(lambda: receiver.transport.stats().reconnects and len(receiver.payloads) >= 1000)
    assert receiver.payloads == numbers(1000)


def test_a_closed_transport_delivers_no_queued_payload(monkeypatch, server, receive):
    receiver = receive(server.url)
    queue_burst(monkeypatch, server, receiver)
    count = len(receiver.payloads)
    receiver.transport.close()
    receiver.transport.poll(0)
    assert len(receiver.payloads) == count


def test_what_exceeds_the_queue_is_delivered_immediately(monkeypatch, server, receive):
    monkeypatch.setattr(bursts, "PART_COUNT", 1)
    monkeypatch.setattr(bursts, "QUEUE_BYTES", 9000)
    receiver = receive(server.url)
    publish_burst(server, 1000)
    server.cli("PUBLISH", "votes", "yes")
    receiver.poll_until(lambda: len(receiver.payloads) >= 1000 and receiver.votes)
    assert receiver.votes[0] >= 900
    assert receiver.payloads == numbers(1000)


def message(channel, payload):
    return b"*3\r\n$7\r\nmessage\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(channel), channel, len(payload), payload)


def test_splitting_finds_the_same_messages_as_parsing_even_if_payloads_look_like_messages():
    header = message(b"bulk", b"").removesuffix(b"0\r\n\r\n")
    parts = (b"", b"same", b"\r", b"\n", b"\r\n", b"4", header, b"\r\n" + header, message(b"bulk", b"forged") * 4)
    chance = random.Random(1)
    run_count = 0
    for _ in range(500):
        channels = chance.choices((b"bulk", b"votes"), (5, 1), k=20)
        sent = [(channel, b"".join(chance.choices(parts, k=chance.randrange(4)))) for channel in channels]
        data = b"".join(message(*each) for each in sent)
        cuts = [0, *sorted(chance.sample(range(len(data)), chance.randrange(8))), len(data)]
        parser = hiredis.Reader()
        received = []
        for start, end in pairwise(cuts):
            for reply in bursts.split(parser, data[start:end], header):
                if isinstance(reply, bursts.Run):
                    run_count += 1
                    received += [(b"bulk", payload) for payload in reply.payloads]
                else:
                    received.append((reply[1], reply[2]))
        assert received == sent
    assert run_count > 500


def test_a_restricted_user_gets_bursts_in_lists_also_with_new_credentials(monkeypatch, server, receive, tmp_path):
    monkeypatch.setattr(PolledTransport, "server_check_seconds", 0.05)
    rules = ("on", ">secret", "-@all", "+publish", "+subscribe", "+psubscribe", "allchannels")
    file = tmp_path / "login"
    for user in ("old", "new"):
        server.cli("ACL", "SETUSER", user, *rules)
    file.write_text("old\nsecret\n")
    receiver = receive(WithLogin(server.url, file=str(file)))
    receiver.expect_burst(server)
    file.write_text("new\nsecret\n")
    server.cli("ACL", "DELUSER", "old")
    receiver.poll_until(lambda: server.cli("PUBSUB NUMSUB", "bulk") == [(b"bulk", 1)])
    receiver.list_sizes.clear()
    receiver.expect_burst(server)
    assert receiver.list_sizes


def test_a_refused_subscription_is_raised(stack, server):
    server.cli("ACL", "SETUSER", "app", "on", ">secret", "+@all", "resetchannels", "&redpaxos:heartbeat:*")
    transport = PolledTransport(find_addresses(f"redis://app:secret@127.0.0.1:{server.port}"), wants_bulk=True)
    stack.callback(transport.free)
    with pytest.raises(TransportError, match="refuses the subscription to 'bulk'"):
        transport.subscribe_bulk("bulk", print, print)
