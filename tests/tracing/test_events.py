"""Frames in, events out: what is shown, what is inferred, and what a listener survives."""

import itertools

import pytest

from redpaxos.channels.names import OTHER_ACCEPTORS, Channels
from redpaxos.classes.replicated import methods_of
from redpaxos.cli.slot_printer import describe_operation
from redpaxos.cli.trace_printer import Selection
from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.messages.codec import Codec, Envelope, GroupMessage
from redpaxos.protocol.messages.keys import Put, encode
from redpaxos.protocol.messages.repeats import SentOriginals
from redpaxos.protocol.messages.wire import Accept, Accepted, Decided, Echo, Heartbeat, Nack, Prepare, Promise, Vote
from redpaxos.protocol.releases import OLDEST_RELEASE
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Command, Operations
from redpaxos.tracing import listener as listening
from redpaxos.tracing.decoder import EventDecoder
from redpaxos.tracing.events import draw_events
from redpaxos.transport.memory import MemoryHub, MemoryTransport

CHANNELS = Channels("c")
FIRST, SECOND = Ballot(1, "n1"), Ballot(2, "n2")


def value(text):
    return encode_batch(FIRST, (Command("", text),))


RED = value(b'"red"')


class Wire:
    """Publishes frames as nodes do, and listens to them."""

    def __init__(self, secret=b"", cluster_id="", *, asks=False):
        self.transport = MemoryTransport(MemoryHub())
        self.listener = listening.Listener(
            self.transport, CHANNELS, EventDecoder("c", secret, cluster_id, describe_operation), asks=asks
        )
        self._numbers = itertools.count(1)

    def send(self, source, target, message, *, group="log", secret=b"", times=1, **fields):
        store = "acceptor" if target.endswith("/desk") else "log"
        envelope = Envelope(
            "c",
            source,
            store,
            source + store,
            1,
            next(self._numbers),
            (GroupMessage(group, message),),
            release=OLDEST_RELEASE,
            **fields,
        )
        channel = CHANNELS.outgoing(target, source)
        self.transport.publish_together([(channel, Codec("c", secret).encode(envelope, channel))] * times)

    def events(self):
        return [event for events in iter(lambda: self.listener.take(0), None) for event in events]

    def lines(self):
        return [" ".join(event.line().split()[1:]) for event in self.events()]


@pytest.fixture
def wire():
    return Wire()


def heartbeat_frames():
    """Return a channel, and a leader's first two heartbeats on it: an original and its repeat."""
    channel = CHANNELS.outgoing("everyone", "n1")
    sender = SentOriginals(Codec("c"))
    messages = (GroupMessage("log", Heartbeat(FIRST, 0)),)
    fields = {"release": OLDEST_RELEASE, "cluster_id": "0123456789abcdef"}
    envelopes = [Envelope("c", "n1", "log", "n1log", 1, number, messages, **fields) for number in (1, 2)]
    return channel, [sender.encode(envelope, channel, "everyone") for envelope in envelopes]


def test_a_repeated_heartbeat_is_shown_like_its_original(wire):
    channel, frames = heartbeat_frames()
    wire.transport.publish_together([(channel, frame) for frame in frames])
    assert [(event.kind, event.ballot) for event in wire.events()] == [("heartbeat", FIRST)] * 2


@pytest.mark.parametrize("asks", [False, True])
def test_a_late_listener_knows_the_sender_of_a_repeat_and_asks_for_the_original_only_if_told_to(asks):
    wire = Wire(asks=asks)
    questions = []
    wire.transport.subscribe(CHANNELS.incoming("n1"), lambda _, payload: questions.append(payload))
    channel, (_, repeat) = heartbeat_frames()
    wire.transport.publish(channel, repeat)
    assert wire.events() == []
    assert wire.listener.decoder.audiences["everyone"] == {"n1"}
    assert len(questions) == asks


def test_each_message_of_paxos_has_a_line(wire):
    wire.send("n2", "acceptors", Prepare(SECOND, 3))
    wire.send("n3", "n2/desk", Promise(SECOND, 3, END_SLOT, tuple(Vote(slot, FIRST, RED) for slot in range(3, 8))))
    wire.send("n3", "n1/desk", Nack(FIRST, SECOND))
    wire.send("n2", "acceptors", Accept(SECOND, 3, RED, 0), times=2)
    wire.send("n3", "n2/desk", Accepted(SECOND, 3, 5))
    wire.send("n2", "learners", Decided(SECOND, 0, RED), group="decree:colour")
    assert wire.lines() == [
        "n2 -> acceptors prepare 2.n2 from slot 3",
        'n3 -> n2 promise 2.n2 from slot 3 (voted 1.n1 slot 3 "red", 1.n1 slot 4 "red", 1.n1 slot 5 "red", 2 more)',
        "n3 -> n1 refused 1.n1 for 2.n2",
        'n2 -> acceptors accept 2.n2 slot 3 "red"',
        "n3 -> n2 accepted 2.n2 slots 3 to 5",
        'n2 -> learners chosen 2.n2 decree colour "red"',
    ]


def test_a_leaders_own_promise_and_vote_are_inferred_once_from_its_next_step(wire):
    wire.send("n1", "n2/desk", Echo(Ballot(0, "n2")))
    wire.send("n1", "acceptors", Prepare(FIRST, 0))
    wire.send("n1", "everyone", Heartbeat(FIRST, 0))
    wire.send("n1", OTHER_ACCEPTORS, Accept(FIRST, 0, RED, 0))
    assert wire.lines()[2:] == [
        "n1 -> n1 promise 1.n1 from slot 0 (inferred)",
        "n1 -> everyone heartbeat 1.n1",
        'n1 -> acceptors accept 1.n1 slot 0 "red"',
    ]
    wire.send("n1", "learners", Decided(FIRST, 0, RED))
    wire.send("n1", "learners", Decided(FIRST, 0, RED))
    assert wire.lines() == [
        "n1 -> n1 accepted 1.n1 slot 0 (inferred)",
        *['n1 -> learners chosen 1.n1 slot 0 "red"'] * 2,
    ]


def test_each_thrifty_proposal_is_shown_and_the_local_vote_is_inferred_once(wire):
    wire.send("n1", "n2/others", Accept(FIRST, 0, RED, 0))
    wire.send("n1", "n4/others", Accept(FIRST, 0, RED, 0))
    wire.send("n1", "learners", Decided(FIRST, 0, RED))
    assert wire.lines() == [
        'n1 -> n2 accept 1.n1 slot 0 "red"',
        'n1 -> n4 accept 1.n1 slot 0 "red"',
        "n1 -> n1 accepted 1.n1 slot 0 (inferred)",
        'n1 -> learners chosen 1.n1 slot 0 "red"',
    ]


def test_no_vote_is_inferred_from_an_acceptor_that_has_promised_a_higher_ballot(wire):
    wire.send("n1", "n2/desk", Promise(SECOND, 0, END_SLOT, ()))
    wire.send("n1", OTHER_ACCEPTORS, Accept(FIRST, 0, RED, 0))
    wire.send("n1", "learners", Decided(FIRST, 0, RED))
    assert [event.kind for event in wire.events()] == ["promise", "accept", "chosen"]


def test_a_vote_is_inferred_from_the_promise_that_reports_it(wire):
    wire.send("n1", OTHER_ACCEPTORS, Accept(FIRST, 0, RED, 0))
    wire.send("n1", "n2/desk", Promise(SECOND, 0, END_SLOT, (Vote(0, FIRST, RED),)))
    wire.send("n1", "learners", Decided(FIRST, 0, RED))
    assert [event.kind + "?" * event.inferred for event in wire.events()] == [
        "accept",
        "accepted?",
        "promise",
        "chosen",
    ]


def test_a_call_of_a_replicated_class_is_shown_as_a_call_and_other_bytes_as_base64(wire):
    class Account:
        def add(self, cents: int, note: str) -> None: ...

    for slot, body in enumerate((methods_of(Account)["add"].encode(5, "\x1b"), b"\xff")):
        wire.send("n1", "learners", Decided(FIRST, slot, encode_batch(FIRST, (Operations(1, 1, 0, "bank", (body,)),))))
    assert [event.value for event in wire.events()] == [r"bank: add(cents=5, note='\x1b')", 'bank: {"base64": "/w=="}']


def test_an_election_and_a_put_print_a_line_for_each_message(wire):
    put = encode_batch(SECOND, (Operations(1, 1, 0, "kv", (encode(Put("shop/open", b"no")),)),))
    wire.send("n2", "n1/desk", Echo(FIRST))
    wire.send("n2", "acceptors", Prepare(SECOND, 7))
    wire.send("n3", "n2/desk", Promise(SECOND, 7, END_SLOT, ()))
    wire.send("n2", OTHER_ACCEPTORS, Accept(SECOND, 7, put, 7))
    wire.send("n3", "n2/desk", Accepted(SECOND, 7, 7))
    wire.send("n2", "learners", Decided(SECOND, 7, put))
    assert [event.line()[14:] for event in wire.events()[1:]] == [
        "n2 -> acceptors     prepare   2.n2 from slot 7",
        "n3 -> n2            promise   2.n2 from slot 7",
        "n2 -> n2            promise   2.n2 from slot 7 (inferred)",
        "n2 -> acceptors     accept    2.n2 slot 7 put shop/open no",
        "n3 -> n2            accepted  2.n2 slot 7",
        "n2 -> n2            accepted  2.n2 slot 7 (inferred)",
        "n2 -> learners      chosen    2.n2 slot 7 put shop/open no",
    ]


def test_nothing_is_inferred_for_a_proposer_without_an_acceptor(wire):
    wire.send("n3", "n2/desk", Echo(Ballot(0, "n2")))
    for target, message in (
        ("acceptors", Prepare(FIRST, 0)),
        ("acceptors", Accept(FIRST, 0, RED, 0)),
        ("learners", Decided(FIRST, 0, RED)),
    ):
        wire.send("n1", target, message)
    assert [event.kind for event in wire.events()] == ["echo", "prepare", "accept", "chosen"]


@pytest.mark.parametrize(
    "content",
    [
        value(b"\x1b[2J\n\xff\xe2\x80\xae" * 9999),
        b"\x1b" * 9999,
        encode_batch(FIRST, (Operations(1, 1, 0, "kv\x07", (b"\x1b" * 999,) * 2),)),
    ],
    ids=["command", "no batch", "operation"],
)
def test_values_and_names_are_short_and_cannot_control_a_terminal(wire, content):
    wire.send("n1", "acceptors", Accept(Ballot(1, "n\x1b"), 0, content, 0), group="decree:\x1b]0;\n")
    (event,) = wire.events()
    for text in (event.line(), event.value, *draw_events([event], wire.listener.decoder.audiences).splitlines()):
        assert text.isprintable()
        assert len(text) < 700


def test_frames_that_nodes_would_refuse_are_named_and_not_shown():
    wire = Wire(b"right", cluster_id="ours")
    wire.send("n1", "acceptors", Prepare(FIRST, 0), secret=b"wrong")
    wire.send("n1", "acceptors", Prepare(FIRST, 0), secret=b"right", cluster_id="theirs")
    wire.send("n\x1b", "acceptors", Prepare(FIRST, 0), secret=b"right")
    wire.transport.publish(CHANNELS.outgoing("acceptors", "n1"), b"hello")
    wire.send("n1", "acceptors", Prepare(FIRST, 7), secret=b"right", cluster_id="ours")
    assert wire.lines() == ["n1 -> acceptors prepare 1.n1 from slot 7"]
    assert list(wire.listener.refusals) == ["signature", "other cluster", "forged", "not a frame"]


def test_a_flood_is_dropped_and_counted_and_the_trace_continues(wire):
    large = value(b"x" * 2**20)
    for slot in range(40):
        wire.send("n1", "acceptors", Accept(FIRST, slot, large, 0))
    kept_count = len(wire.events())
    assert (kept_count, wire.listener.dropped_count) == (listening.WAITING_BYTES // 2**20 - 1, 40 - kept_count)
    wire.send("n1", "acceptors", Accept(FIRST, 40, large, 0))
    assert [event.slot for event in wire.events()] == [40]


@pytest.mark.parametrize(
    ("selection", "taken"),
    [
        (Selection(), [0, 1, 2, 3, 4]),
        (Selection(heartbeats=True), [0, 1, 2, 3, 4, 5]),
        (Selection(decree="colour"), [4]),
        (Selection(slot=0), [3]),
        (Selection(slot=4), [0, 2, 3]),
        (Selection(slot=5), [0, 1, 2, 3]),
        (Selection(node="n2"), [0, 1, 2, 4]),
    ],
)
def test_a_selection_narrows_the_events(wire, selection, taken):
    wire.send("n1", "acceptors", Prepare(FIRST, 2))
    wire.send("n1", "acceptors", Accept(FIRST, 5, RED, 0))
    wire.send("n2", "n1/desk", Accepted(FIRST, 4, 5))
    wire.send("n3", "n1/desk", Nack(FIRST, SECOND))
    wire.send("n1", "learners", Decided(FIRST, 0, RED), group="decree:colour")
    wire.send("n1", "everyone", Heartbeat(FIRST, 0))
    assert [index for index, event in enumerate(wire.events()) if selection.takes(event)] == taken
