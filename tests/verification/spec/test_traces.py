"""The code implements the model: the traces of simulated runs and of a real run are behaviours of the model.

The model also rejects a trace that was tampered with, or that comes from faulty actors. `make slow` checks one
simulated run, unchanged and with each kind of tampering.
"""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
import redis
from msgspec.structs import replace

from redpaxos.client import Client
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.codec import FLAGS, SHORT_FLAGS, Codec, Envelope
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.values import Command
from redpaxos.simulation.scenarios.plan import Plan
from tests.helpers.cluster import ACTORS, MEMBERS, Cluster
from tests.helpers.histories import Chronicle
from tests.helpers.servers import RedisServer
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated
from tests.verification.spec.simulated import plan_of, said, shape_of
from tests.verification.spec.validation import Shape, refusals
from tests.verification.spec.wire import Event, events_of

pytestmark = [pytest.mark.needs("java"), pytest.mark.timeout(600)]

_EVENT_LIMIT = 80
_SEED_COUNT = 40
# A search for a trace with certain events ends at the first one.
_SEARCHED_SEED_COUNT = 400
_MISTAKEN_SEED_COUNT = 200
_MISTAKEN_TRACE_COUNT = 40


_SHAPE = Shape(MEMBERS, MEMBERS)


def _plans(seed_count: int) -> Iterator[Plan]:
    """Yield the plans with three nodes that all vote, which are one in three."""
    return (plan for seed in range(seed_count) if (plan := plan_of(seed)) is not None and shape_of(plan) == _SHAPE)


def _traces(seed_count: int = _SEED_COUNT) -> Iterator[list[Event]]:
    """Yield the log's events in each run."""
    return (events_of(said(plan), LOG)[:_EVENT_LIMIT] for plan in _plans(seed_count))


@pytest.mark.prove
def test_simulated_runs_are_behaviours_of_the_model() -> None:
    traces = list(_traces())
    # Few runs catch up within the event limit, and any change of timing selects other ones.
    catching_up = (events for events in _traces(_SEARCHED_SEED_COUNT) if "Chosen" in {event.kind for event in events})
    traces += islice(catching_up, 1)
    kinds = {event.kind for events in traces for event in events}
    assert kinds == {"Prepare", "Promise", "Accept", "Accepted", "Nack", "Chosen", "Decided", "Restart"}
    assert sum(map(len, traces)) > 400
    assert refusals(_SHAPE, traces) == []


# ---- what the model refuses ------------------------------------------------------------------------------------------


def _without_the_cause(events: list[Event]) -> list[Event]:
    """The Accept that the first vote answers was never sent."""
    vote = next(event for event in events if event.kind == "Accepted")
    return [event for event in events if event.kind != "Accept" or event.fields["slot"] != vote.fields["slot"]]


def _without_votes(events: list[Event]) -> list[Event]:
    """An acceptor promises, and hides its votes."""
    target = next(event for event in events if event.kind == "Promise" and event.fields["votes"])
    hidden = replace(target, fields=target.fields | {"votes": ()})
    return [hidden if event is target else event for event in events]


def _with_another_value(events: list[Event]) -> list[Event]:
    """A proposer proposes a second value at one ballot."""
    first = next(event for event in events if event.kind == "Accept")
    ballot = first.fields["ballot"]
    second = replace(first, fields=first.fields | {"value": encode_batch(ballot, (Command("other", b"1"),))})
    return [*events, second]


def _below_the_promise(events: list[Event]) -> list[Event]:
    """An acceptor promises less than it promised before."""
    last = max((event for event in events if event.kind == "Promise"), key=lambda event: event.fields["ballot"])
    ballot = min(event.fields["ballot"] for event in events if event.kind == "Prepare")
    assert ballot < last.fields["ballot"]
    return [*events, Event("Nack", last.node, {"ballot": ballot, "promised": ballot})]


def _with_a_stolen_ballot(events: list[Event]) -> list[Event]:
    """A proposer proposes at a ballot that it has not prepared."""
    first = next(event for event in events if event.kind == "Accept")
    ballot = Ballot(first.fields["ballot"].round + 100, first.fields["ballot"].node)
    return [*events, replace(first, fields=first.fields | {"ballot": ballot})]


def _with_an_invention(events: list[Event]) -> list[Event]:
    """A learner reports a value as chosen that was never proposed."""
    value = encode_batch(Ballot(1, events[0].node), (Command("invented", b"1"),))
    return [
        *events,
        Event("Chosen", next(event.node for event in events if event.kind == "Prepare"), {"slot": 0, "value": value}),
    ]


def _with_a_hasty_decision(events: list[Event]) -> list[Event]:
    """A leader says that a slot was decided as soon as it has proposed something, before anybody voted."""
    place = next(index for index, event in enumerate(events) if event.kind == "Accept")
    fields = {name: events[place].fields[name] for name in ("ballot", "slot", "value")}
    return [*events[: place + 1], Event("Decided", events[place].node, fields), *events[place + 1 :]]


def _with_a_decision_too_far(events: list[Event]) -> list[Event]:
    """A leader reports one more slot as decided than was decided."""
    last = max(
        (event for event in events if event.kind == "Decided"),
        key=lambda event: (event.fields["ballot"], event.fields["slot"]),
    )
    return [
        *events,
        replace(last, fields=last.fields | {"slot": max(event.fields.get("slot", 0) for event in events) + 1}),
    ]


def _with_a_decision_of_another_value(events: list[Event]) -> list[Event]:
    """A leader reports a decided value that differs from its proposal."""
    target = next(event for event in events if event.kind == "Decided")
    value = encode_batch(target.fields["ballot"], (Command("invented", b"1"),))
    return [replace(event, fields=event.fields | {"value": value}) if event is target else event for event in events]


def _with_a_decision_of_another(events: list[Event]) -> list[Event]:
    """A node reports a decision at another node's ballot."""
    target = next(event for event in events if event.kind == "Decided")
    other = next(event.node for event in events if event.kind == "Prepare" and event.node != target.node)
    return [replace(event, node=other) if event is target else event for event in events]


TAMPERING = (
    _without_the_cause,
    _without_votes,
    _with_another_value,
    _below_the_promise,
    _with_a_stolen_ballot,
    _with_an_invention,
    _with_a_hasty_decision,
    _with_a_decision_too_far,
    _with_a_decision_of_another_value,
    _with_a_decision_of_another,
)


@pytest.mark.slow
def test_a_trace_that_was_tampered_with_is_refused() -> None:
    """Takes seconds because TLC reads the whole model."""
    events = next(
        events
        for events in _traces(_SEARCHED_SEED_COUNT)
        if any(event.fields.get("votes") for event in events)
        and any(event.kind == "Decided" for event in events)
        and len({event.node for event in events if event.kind == "Prepare"}) > 1
        and len({event.fields["ballot"] for event in events if event.kind == "Promise"}) > 1
    )
    refused = {refusal.trace for refusal in refusals(_SHAPE, [events, *(tamper(list(events)) for tamper in TAMPERING)])}
    assert refused == set(range(1, len(TAMPERING) + 1))


@pytest.mark.prove
@pytest.mark.parametrize(
    "mutant",
    [
        "an acceptor keeps its votes to itself",
        "an acceptor accepts below its promise",
        "a proposer does not listen to votes",
    ],
)
def test_a_run_of_faulty_actors_is_refused(mutant: str) -> None:
    """A run ends when the simulator detects the bug, so the shortest runs are checked in full."""
    with mutated(BY_NAME[mutant]):
        traces = [events_of(said(plan), LOG) for plan in _plans(_MISTAKEN_SEED_COUNT)]
    assert refusals(_SHAPE, sorted(traces, key=len)[:_MISTAKEN_TRACE_COUNT]) != []


@pytest.mark.prove
def test_a_run_in_which_a_node_reports_a_decision_at_another_nodes_ballot_is_refused():
    """Most such runs end at the decree of the members, before the log has decided anything."""
    with mutated(BY_NAME["a broadcaster tells what was decided at another's ballot"]):
        traces = [events_of(said(plan), LOG) for plan in _plans(_MISTAKEN_SEED_COUNT)]
    deciding = [events for events in traces if any(event.kind == "Decided" for event in events)]
    assert refusals(_SHAPE, sorted(deciding, key=len)[:_MISTAKEN_TRACE_COUNT]) != []


# ---- a real run ------------------------------------------------------------------------------------------------------


class Recorder:
    """Records every frame that a server delivers, in order."""

    def __init__(self, server: RedisServer) -> None:
        self._codec = Codec("test")
        # Kept because it closes its connections when it is collected. Untyped because redis-py's versions differ in
        # typing.
        self._client: Any = redis.Redis.from_url(server.unix_url)
        self._pubsub = self._client.pubsub()
        self._pubsub.psubscribe("redpaxos:{test.0}:*")
        self.envelopes: list[Envelope] = []

    def receive(self) -> None:
        """Read all frames that have arrived. The nodes must be silent, or this never returns."""
        while (received := self._pubsub.get_message(timeout=0.2)) is not None:
            # A node's empty probe of its ACL is not a frame.
            if received["type"] == "pmessage" and b"}:client-probe:" not in received["channel"]:
                self._note(received["data"])

    def close(self) -> None:
        """Stop recording."""
        self._pubsub.close()

    def _note(self, frame: bytes) -> None:
        try:
            if frame[FLAGS] in SHORT_FLAGS:
                # A short frame repeats an earlier one, or asks for it, so it has no new event.
                self._codec.decode_short(frame, "")
                return
            envelope = self._codec.decode(frame)
        except MalformedError as error:
            raise AssertionError(f"a node published what does not decode: {error}") from error
        if envelope.store_id:
            self.envelopes.append(envelope)


def _have_a_history(cluster: Cluster, client: Client) -> None:
    """Send commands, kill the leader, send more commands, restart the leader, and decide a decree."""
    cluster.start()
    cluster.settle(client)
    for number in range(5):
        client.propose(number, id=f"before-{number}", timeout=20.0)
    leader = client.propose("who leads", id="leader", timeout=20.0).ballot[1]
    cluster.kill(leader)
    for number in range(5):
        client.propose(number, id=f"after-{number}", timeout=20.0)
    cluster.start(leader)
    client.decide("colour", "blue", timeout=20.0)
    cluster.logs(client)


@pytest.mark.prove
@pytest.mark.server
@pytest.mark.processes
def test_the_trace_of_real_nodes_is_a_behaviour_of_the_model(tmp_path: Path) -> None:
    chronicle = Chronicle()
    # Redis does not carry a leader's own votes, so the roles have separate processes. The simulated runs show those.
    with RedisServer() as server:
        recorder = Recorder(server)
        with (
            Cluster(server, tmp_path / "nodes", connect=chronicle.connect, layout=ACTORS) as cluster,
            cluster.client() as client,
        ):
            _have_a_history(cluster, client)
        recorder.receive()
        recorder.close()
    traces = [events_of(recorder.envelopes, group) for group in (LOG, decree_group("colour"))]
    ballots = {event.fields["ballot"] for event in traces[0] if event.kind == "Accept"}
    assert len({ballot.node for ballot in ballots}) > 1
    assert all({"Prepare", "Promise", "Accept", "Accepted"} <= {event.kind for event in events} for events in traces)
    assert refusals(Shape(MEMBERS, tuple(sorted(cluster.roles))), traces) == []
    assert chronicle.contradictions() == []
