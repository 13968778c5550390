"""Test servers and users that have no PSUBSCRIBE, alone and beside those that have it."""

from contextlib import ExitStack, closing

import pytest
import redis

from redpaxos.channels.names import OTHER_ACCEPTORS, Channels
from redpaxos.transport.folding import FORGET_SECONDS, Folding
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis import contact
from redpaxos.transport.redis.link import PUBLISH
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.servers import RedisServer

pytestmark = pytest.mark.server

CHANNELS = Channels("from")  # The worst name for a parser of channels.
FOLDED = CHANNELS.outgoing("n1", "")


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.fixture
def lacking(stack):
    return stack.enter_context(RedisServer("--rename-command", "PSUBSCRIBE", ""))


def forbidden(server, *rules):
    """Return the URL of a user who may not use PSUBSCRIBE."""
    server.cli("ACL", "SETUSER", "plain", "on", ">pw", "allcommands", "-psubscribe", *(rules or ["allchannels"]))
    return server.url.replace("://", "://plain:pw@")


def listening(stack, servers, name):
    inbox, transport = Inbox(), stack.enter_context(closing(open_transport(servers, wait_seconds=30)))
    wait_until(lambda: not transport.stats().problem, "all servers are connected", 20.0)
    transport.subscribe(CHANNELS.incoming(name), inbox.deliver)
    return transport, inbox


@pytest.mark.slow
@pytest.mark.parametrize("how", ["no command", "an ACL"])
def test_payloads_arrive_unchanged_under_their_senders_names_also_after_a_reconnect(
    request, connect, caplog, monkeypatch, how
):
    monkeypatch.setattr(contact, "_warned", {})  # An earlier server may have had this port.
    server = request.getfixturevalue("lacking" if how == "no command" else "server")
    url = server.url if how == "no command" else forbidden(server)
    inbox, sender, receiver = Inbox(), connect(url), connect(url)
    for name in (CHANNELS.incoming("n1/desk"), CHANNELS.incoming("from"), CHANNELS.json_channel("chosen")):
        receiver.subscribe(name, inbox.deliver)
    frames = [
        (CHANNELS.outgoing("n1/desk", "n2"), b"\n\r\n$3\r\n"),
        (CHANNELS.outgoing("from", "client-1"), b""),
        (CHANNELS.outgoing("from", "from"), bytes(1_000_000)),
        (CHANNELS.json_channel("chosen"), b"{}"),
    ]
    wait_until(lambda: sender.stats().connected, "the sender is connected", 20.0)
    sender.publish_together([(CHANNELS.outgoing("n3", "n2"), b"for another"), *frames])
    assert inbox.wait_for(4) == frames
    server.cut_connections("TYPE", "pubsub")
    wait_until(lambda: receiver.stats().reconnects, "the receiver reconnects", 20.0)
    publish_until_received(sender, frames[0][0], inbox)
    assert caplog.text.count(f":{server.port} does not support PSUBSCRIBE") == 1
    assert "--secret-file" in caplog.text


def test_each_of_several_servers_is_used_as_it_allows(stack, server, lacking):
    node, inbox = listening(stack, [lacking.url, server.url], "n1")
    spy = stack.enter_context(stack.enter_context(redis.Redis.from_url(server.url)).pubsub())
    spy.psubscribe("redpaxos:{*")
    assert spy.get_message(timeout=20)["type"] == "psubscribe"
    for number, servers in enumerate(([lacking.url], [server.url], [lacking.url, server.url])):
        name = f"client-{number}"
        client, answers = listening(stack, servers, name)
        publish_until_received(client, CHANNELS.outgoing("n1", name), inbox)
        wait_until(
            lambda name=name: inbox.deliveries[-1][0] == CHANNELS.outgoing("n1", name), "the node hears this client"
        )
        publish_until_received(node, CHANNELS.outgoing(name, "n1"), answers)
    server.cli("PUBLISH", "redpaxos:{end", "")
    seen = list(iter(lambda: spy.get_message(timeout=20)["channel"], b"redpaxos:{end"))
    assert seen
    assert not [channel for channel in seen if channel.endswith(b":from:")]


def test_a_client_without_patterns_is_answered_by_a_node_that_has_them(stack, server):
    (node, inbox), (client, answers) = (
        listening(stack, server.url, "n1"),
        listening(stack, forbidden(server), "client-1"),
    )
    client.publish(CHANNELS.outgoing("n1", "client-1"), b"question")
    assert inbox.wait_for(1) == [(CHANNELS.outgoing("n1", "client-1"), b"question")]
    node.publish(CHANNELS.outgoing("client-1", "n1"), b"answer")
    assert answers.wait_for(1) == [(CHANNELS.outgoing("client-1", "n1"), b"answer")]


def test_a_silent_node_without_patterns_is_reached_by_a_sender_that_has_them(stack, server):
    (_, inbox), (sender, _) = listening(stack, forbidden(server), "acceptors"), listening(stack, server.url, "n2")
    publish_until_received(sender, CHANNELS.outgoing("acceptors", "n2"), inbox, 20.0)
    assert inbox.deliveries[0] == (CHANNELS.outgoing("acceptors", "n2"), b"again")


def test_an_acceptor_receives_from_a_member_that_it_names_with_or_without_patterns(stack, server):
    channel, plain = CHANNELS.outgoing(OTHER_ACCEPTORS, "n2"), forbidden(server)
    inboxes = [Inbox(), Inbox()]
    for url, inbox in zip((server.url, plain), inboxes, strict=True):
        listening(stack, url, "n1")[0].subscribe(channel, inbox.deliver)
    listening(stack, plain, "n2")[0].publish(channel, b"accept")
    assert [inbox.wait_for(1) for inbox in inboxes] == [[(channel, b"accept")]] * 2


def test_a_channel_that_an_acl_allows_for_one_sender_is_never_unfolded_and_bad_frames_are_dropped(stack, server):
    node, inbox = listening(stack, server.url, "n1")
    of_a_client = CHANNELS.outgoing("n1", "client-1:from:")
    for channel, payload in (
        (FOLDED, b""),
        (FOLDED, b"no sender"),
        (FOLDED, b"\nempty sender"),
        (of_a_client, b"n2\nvote"),
    ):
        server.cli("PUBLISH", channel, payload)
    assert inbox.wait_for(1) == [(of_a_client, b"n2\nvote")]
    assert node.stats().reconnects == 0


def test_an_acl_that_allows_only_certain_patterns_keeps_them(stack, server):
    server.cli("ACL", "SETUSER", "n1", "on", ">pw", "allcommands", "resetchannels", f"&{CHANNELS.incoming('n1')}")
    server.cli("ACL", "SETUSER", "n1", "&redpaxos:heartbeat:*")
    _, inbox = listening(stack, server.url.replace("://", "://n1:pw@"), "n1")
    server.cli("PUBLISH", CHANNELS.outgoing("n1", "n2"), b"plain")
    assert inbox.wait_for(1) == [(CHANNELS.outgoing("n1", "n2"), b"plain")]


@pytest.mark.slow
@pytest.mark.parametrize("commands", ["+client", "-client", "-client -ping"])
def test_an_acl_that_refuses_both_ways_is_named(server, connect, caplog, commands):
    url = forbidden(server, "resetchannels", "&redpaxos:heartbeat:*", "&redpaxos:*:from:n1", "(+subscribe allchannels)")
    server.cli("ACL", "SETUSER", "plain", *commands.split())
    connect(url).subscribe(CHANNELS.incoming("n1"), Inbox().deliver)
    wait_until(lambda: "refuses PSUBSCRIBE, and also publishing on" in caplog.text, "the refusal is logged", 20.0)


def test_copies_end_when_their_subscriber_is_silent():
    folding, channel = Folding(), CHANNELS.outgoing("n1", "n2").encode()
    command = PUBLISH % (len(channel), channel, 1, b"x")
    folding.note_listeners([FOLDED.encode(), b"any other"], 0.0)
    folding.forget_silent(FORGET_SECONDS - 1)
    assert list(folding.fold([command])) == [command, PUBLISH % (len(FOLDED), FOLDED.encode(), 4, b"n2\nx")]
    folding.forget_silent(FORGET_SECONDS)
    assert (folding.is_needed, list(folding.fold([command]))) == (False, [command])
