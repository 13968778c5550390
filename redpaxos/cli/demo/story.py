"""The steps of the demo, and the checks that follow each step.

The demo reports an event only after it has happened, and raises DemoError if anything contradicts what Paxos
guarantees. Every wait is for a condition, with a deadline.

The *stage* is the cluster that the demo runs on, and the *narrator* prints the output.
"""

import json
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from hashlib import sha256
from typing import Any

from redpaxos.admin.health import Health
from redpaxos.admin.report import read_reports, until_complete
from redpaxos.cli.demo.narrator import Narrator
from redpaxos.cli.demo.stage import CLUSTER, NODES, DemoError, Stage
from redpaxos.cli.output import ballot_text
from redpaxos.client import Client
from redpaxos.client.entries import as_stored
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.published.announcements import chosen_text
from redpaxos.transport.open import open_transport

_DEADLINE_SECONDS = 60.0
_AGAIN_SECONDS = 2.0
_POLL_SECONDS = 0.005
_DECREE = "colour"
PROPOSE = f"redpaxos:{CLUSTER}:propose"
CHOSEN = f"redpaxos:{CLUSTER}:chosen"
_REJECTED = f"redpaxos:{CLUSTER}:rejected"

Message = dict[str, Any]


class Story:
    """One run of the demo on three nodes. The caller closes the stage."""

    _title = "redpaxos demo"
    _lead = "A live three-node cluster reaches consensus, loses its leader and recovers."
    _first_chapter = "Start Redis and three nodes"
    _holders = "on every node"

    def __init__(self, stage: Stage, narrator: Narrator) -> None:
        self._stage = stage
        self._narrator = narrator
        # Ids of all values proposed for the log so far.
        self._proposed: list[str] = []
        # The messages received on the channels `chosen` and `rejected`.
        self._announcements: list[Message] = []
        self._rejections: list[str] = []

    def play(self) -> None:
        """Run all chapters. Raises DemoError if a check fails."""
        began = time.monotonic()
        self._narrator.title(self._title, self._lead)
        self._narrator.chapter(self._first_chapter)
        for server in self._stage.open():
            self._narrator.about("redis", f"{server}: pub/sub only, stores no data")
        self._client = self._stage.enter_context(Client(open_transport(self._stage.servers), CLUSTER))
        listener = self._stage.enter_context(closing(open_transport(self._stage.servers)))
        listener.subscribe(CHOSEN, lambda _, payload: self._announcements.append(json.loads(payload)))
        listener.subscribe(_REJECTED, lambda _, payload: self._rejections.append(payload.decode(errors="replace")))
        self._play_chapters()
        took = time.monotonic() - began
        self._narrator.verdict(
            f"The same {len(self._proposed)} values in the same order {self._holders}, after {took:.1f} s."
        )

    # ---- chapters ----------------------------------------------------------------------------------------------------

    def _play_chapters(self) -> None:
        self._start_nodes()
        winner = self._decide_colour()
        self._fill_log()
        self._lose_server()
        killed = self._lose_leader()
        self._bring_back(killed)
        self._compare(winner)

    def _start_nodes(self) -> None:
        """Start the three nodes, and print which of them wins the election."""
        self._narrator.say("Each node plays the three Paxos roles of proposer, acceptor and learner:")
        for node in NODES:
            self._narrator.about(node, f"{self._stage.start(node)}, with its own storage")
        self._announce_leader(NODES)

    def _announce_leader(self, nodes: Sequence[str]) -> None:
        began = time.monotonic()
        health = self._await_leader(among=nodes)
        ballot = ballot_text(health.ballot) if health.ballot is not None else "?"
        self._narrator.event(
            health.leader, f"is the leader: a majority promised ballot {ballot} ({time.monotonic() - began:.1f} s)"
        )

    def _decide_colour(self) -> Message:
        """Let two clients propose different values for one decree, and check that both get the value that won."""
        self._narrator.chapter("Two clients propose conflicting values")
        self._narrator.say(f"Both publish to {PROPOSE}, as any Redis client can:")
        proposed = {"alice": "blue", "bob": "red"}
        proposals = {person: [{"decree": _DECREE, "value": value}] for person, value in proposed.items()}
        announced = self._publish_until(
            proposals, lambda: [message for message in self._announcements if message.get("decree") == _DECREE]
        )
        self._narrator.say(f"The cluster announces the chosen value on {CHOSEN}:")
        self._narrator.decided(announced[0])
        for person, value in proposed.items():
            answer = self._client.decide(_DECREE, value)
            # The announcement came as JSON, in which a ballot is a list.
            if (answer.value, list(answer.ballot)) != (announced[0]["value"], announced[0]["ballot"]):
                raise DemoError(
                    f"{person} got {answer.value!r} for {_DECREE}, but the cluster announced {announced[0]['value']!r}"
                )
            self._narrator.about(person, f"proposes {value} again and gets the chosen value: {answer.value}")
        return announced[0]

    def _fill_log(self) -> None:
        self._narrator.chapter("Both clients append to the log concurrently")
        self._narrator.say("Each value gets a revision, its position in the log:")
        self._append(alice=["alice 1", "alice 2"], bob=["bob 1", "bob 2"])

    def _lose_server(self) -> None:
        """Kill one of two servers, and check that more values are chosen."""
        before = self._await_leader(among=NODES)
        how = self._stage.kill_server()
        began = time.monotonic()
        self._narrator.chapter("Kill a Redis server")
        self._narrator.event("redis", f"{how}; the cluster continues on the other server")
        self._append(alice=["alice again"], bob=["bob again"])
        took = time.monotonic() - began
        after = self._await_leader(among=NODES)
        leads = "is still the leader" if after.ballot == before.ballot else "is the leader"
        self._narrator.event(after.leader, f"{leads}; both values were chosen {took:.2f} s after the kill")

    def _lose_leader(self) -> str:
        """Kill the leader, and check that the other two nodes choose more values. Return the killed node's name."""
        self._narrator.chapter("Kill the leader")
        self._narrator.say("The other two nodes are a majority, so they elect a new leader:")
        leader = self._await_leader(among=NODES).leader
        self._narrator.event(leader, self._stage.kill(leader))
        began = time.monotonic()
        self._append(alice=["alice 3", "alice 4"], bob=["bob 3", "bob 4"])
        took = time.monotonic() - began
        others = tuple(node for node in NODES if node != leader)
        self._narrator.event(
            self._await_leader(among=others).leader,
            f"is the new leader; all four values were chosen {took:.1f} s after the kill",
        )
        return leader

    def _bring_back(self, node: str) -> None:
        """Restart the killed node, and wait until it has every revision."""
        self._narrator.chapter("Restart the old leader")
        self._narrator.say("It recovers its promises and votes from disk, then fetches the entries it missed:")
        end_revision = self._client.end_revision()
        began = time.monotonic()
        self._narrator.about(node, f"{self._stage.start(node)}, with its existing data")
        self._await(f"{node} to catch up", [node], lambda: self._end_revision_of(node) >= end_revision)
        self._narrator.event(
            node, f"caught up to revision {end_revision - 1} ({time.monotonic() - began:.1f} s after the restart)"
        )

    def _compare(self, winner: Message) -> None:
        """Check that all nodes have the same log, byte by byte, and that the decree has kept its value."""
        self._narrator.chapter("Check that all nodes agree")
        self._narrator.say("The whole log, read from each node separately:")
        self._compare_logs(NODES)
        colour = self._client.decision(_DECREE)
        if colour.value != winner["value"]:
            raise DemoError(f"{_DECREE} has changed from {winner['value']!r} to {colour.value!r}")
        self._narrator.say(
            f"Each of the {len(self._proposed)} proposals is in the log exactly once, "
            f"and {_DECREE} is still {colour.value}."
        )

    def _compare_logs(self, nodes: Sequence[str]) -> None:
        """Check that these nodes have the same log, with each proposal once."""
        logs = {node: list(map(as_stored, self._client.entries(node=node))) for node in nodes}
        digests = {
            node: sha256(b"\n".join(chosen_text(LOG, entry) for entry in entries)).hexdigest()
            for node, entries in logs.items()
        }
        for node in nodes:
            self._narrator.log_of(node, len(logs[node]), digests[node], agrees=digests[node] == digests[nodes[0]])
        if len(set(digests.values())) != 1:
            raise DemoError("the nodes' logs differ")
        ids = [entry.id for entry in logs[nodes[0]]]
        if sorted(ids) != sorted(self._proposed):
            raise DemoError(f"the log has the ids {ids}, but the clients proposed {self._proposed}")

    # ---- proposals ---------------------------------------------------------------------------------------------------

    def _append(self, **values: Sequence[str]) -> None:
        """Let both clients publish their values at the same time, and print the chosen values in the log's order."""
        proposals = {
            person: [{"value": value, "id": value.replace(" ", "-")} for value in own] for person, own in values.items()
        }
        ids = {proposal["id"] for own in proposals.values() for proposal in own}
        self._proposed += sorted(ids)

        def chosen() -> list[Message]:
            """Return the announcements of all these values in the log's order, or [] if any is missing."""
            found = {
                message["id"]: message
                for message in self._announcements
                if message["group"] == LOG and message["id"] in ids
            }
            if len(found) < len(ids):
                return []
            return sorted(found.values(), key=lambda message: int(message["revision"]))

        for message in self._publish_until(proposals, chosen):
            self._narrator.chosen(message)

    def _publish_until(self, proposals: dict[str, list[Message]], look: Callable[[], list[Message]]) -> list[Message]:
        """Publish all clients' proposals concurrently, and repeat until `look` finds the results.

        Pub/sub may lose messages. Repeating a proposal is safe, because the cluster deduplicates proposals by id.
        """
        for person, own in proposals.items():
            for proposal in own:
                self._narrator.published(person, proposal)
        deadline = time.monotonic() + _DEADLINE_SECONDS
        while time.monotonic() < deadline:
            with ThreadPoolExecutor(len(proposals)) as people:
                # Each client publishes on its own thread, and the barrier starts them together.
                people.map(partial(self._publish, threading.Barrier(len(proposals))), proposals.values())
            if announced := self._poll(look, _AGAIN_SECONDS):
                return announced
            self._narrator.say(
                "Some results are missing, so all proposals are published again. Each is executed only once."
            )
        rejected = f"; rejected: {self._rejections[-1]}" if self._rejections else ""
        raise DemoError(f"not all proposals were chosen within {_DEADLINE_SECONDS} s{rejected}")

    def _publish(self, together: threading.Barrier, proposals: list[Message]) -> None:
        """Publish the proposals one after the other, as `redis-cli PUBLISH` does."""
        together.wait()
        for proposal in proposals:
            self._stage.redis.publish(PROPOSE, json.dumps(proposal))

    # ---- waiting -----------------------------------------------------------------------------------------------------

    def _await_leader(self, *, among: Sequence[str]) -> Health:
        """Wait until all of these nodes respond and one of them is the leader. Return the cluster's health."""

        def look() -> Health | None:
            health = Health(self._client.status(timeout=0.3))
            return health if health.leader in among and health.nodes.keys() >= set(among) else None

        return self._await("a leader", among, look)

    def _end_revision_of(self, node: str) -> int:
        """Return the first revision that a node lacks, or 0 if the node does not respond."""
        reports = read_reports(until_complete(node, self._client.reports(node=node, timeout=0.3)))
        return next((report.revision + 1 for report in reports if report.revision is not None), 0)

    def _await[Found](self, what: str, nodes: Sequence[str], look: Callable[[], Found | None]) -> Found:
        """Wait until `look` returns a truthy value, and return it.

        Raises DemoError on a timeout, or if one of the nodes has exited.
        """
        found = self._poll(look, _DEADLINE_SECONDS, nodes)
        if not found:
            raise DemoError(f"timed out after {_DEADLINE_SECONDS} s, waiting for {what}")
        return found

    def _poll[Found](self, look: Callable[[], Found], seconds: float, nodes: Sequence[str] = ()) -> Found:
        """Poll `look` until it returns a truthy value or the timeout expires, and return its last result.

        Raises DemoError if one of the `nodes` exits meanwhile.
        """
        deadline = time.monotonic() + seconds
        while True:
            found = look()
            if found or time.monotonic() >= deadline:
                return found
            for node in nodes:
                if reason := self._stage.failure(node):
                    raise DemoError(f"{node} exited: {reason}")
            time.sleep(_POLL_SECONDS)
