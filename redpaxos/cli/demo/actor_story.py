"""The chapters of `redpaxos demo --actors`, in which each role is an actor of its own."""

import json
import time
from functools import partial
from typing import Any

from redpaxos.admin.health import Health
from redpaxos.cli.demo.stage import ACCEPTORS, ACTORS, LEARNER, RECEIVED, REPLICAS, WORKER, DemoError
from redpaxos.cli.demo.story import CHOSEN, PROPOSE, Story


class ActorStory(Story):
    """One run of the demo on six actors and a worker."""

    _title = "redpaxos demo --actors"
    _lead = "Six Pykka actors reach consensus over Redis, lose two of them and recover."
    _first_chapter = "Start Redis and six actors"
    _holders = "in every log"

    def _play_chapters(self) -> None:
        self._start_actors()
        self._narrator.chapter("Publish proposals to a Redis channel")
        self._narrator.say(f"Any Redis client can publish to {PROPOSE}, and read {CHOSEN}:")
        self._append(alice=["alice 1", "alice 2"], bob=["bob 1"])
        self._narrator.chapter("Handle the chosen values in your own Pykka actor")
        self._narrator.say("A worker sends each entry to the on_receive() of an ordinary actor:")
        self._narrator.about(WORKER, self._stage.start(WORKER))
        self._show_received(first_revision=1)
        leader = self._lose_two()
        self._restart(leader, ACCEPTORS[0])
        self._narrator.chapter("Compare the logs")
        self._narrator.say("The whole log, read from both proposers and the learner separately:")
        self._compare_logs(REPLICAS)
        if self._received() != [[entry.revision, entry.value] for entry in self._client.log(node=LEARNER)]:
            raise DemoError(f"the worker's actor has received {self._received()}, which is not the log")
        self._narrator.say("Each proposal is in the log exactly once, and the actor has received the same entries.")

    def _start_actors(self) -> None:
        self._narrator.say("Each actor plays one Paxos role, and has its own storage:")
        for name, role in ACTORS.items():
            self._narrator.about(name, f"{role}, {self._stage.start(name)}")
        self._announce_leader(tuple(ACTORS))
        # A majority elects the leader. All acceptors must be able to vote before one of them is killed.
        self._await_voters()

    def _lose_two(self) -> str:
        """Kill the leader and an acceptor, and check that the others choose more values. Return the leader's name."""
        self._narrator.chapter("Kill the leader and an acceptor")
        self._narrator.say("Two acceptors are a majority, so the other proposer takes over:")
        leader = self._await_leader(among=tuple(ACTORS)).leader
        killed = (leader, ACCEPTORS[0])
        for name in killed:
            self._narrator.event(name, self._stage.kill(name))
        began = time.monotonic()
        first_revision = len(self._proposed) + 1
        self._append(alice=["alice 3"], bob=["bob 2"])
        took = time.monotonic() - began
        successor = self._await_leader(among=[name for name in ACTORS if name not in killed]).leader
        self._narrator.event(successor, f"is the new leader; both values were chosen {took:.1f} s after the kill")
        self._show_received(first_revision)
        return leader

    def _restart(self, proposer: str, acceptor: str) -> None:
        self._narrator.chapter("Restart both")
        for name in (proposer, acceptor):
            self._narrator.about(name, f"{self._stage.start(name)}, with its existing data")
        for name in REPLICAS:
            self._await(f"{name} to catch up", [name], partial(self._has_whole_log, name))
        self._narrator.event(proposer, f"caught up to revision {len(self._proposed)}")
        self._await_voters()
        self._narrator.event(acceptor, "recovered its promises and votes from disk, and may vote again")

    def _show_received(self, first_revision: int) -> None:
        """Wait until the worker's actor has every value, and print those from this revision on."""
        self._await("the worker's actor", [WORKER], lambda: len(self._received()) >= len(self._proposed))
        for revision, value in self._received()[first_revision - 1 :]:
            self._narrator.about(WORKER, f"its actor receives revision {revision}: {json.dumps(value)}")

    def _received(self) -> list[Any]:
        """Return the revision and value of each entry that the worker's actor has printed."""
        lines = self._stage.printed(WORKER)
        return [json.loads(line.removeprefix(RECEIVED)) for line in lines if line.startswith(RECEIVED)]

    def _has_whole_log(self, name: str) -> bool:
        return self._end_revision_of(name) > len(self._proposed)

    def _await_voters(self) -> None:
        def may_all_vote() -> bool:
            reports = Health(self._client.status(timeout=0.3)).reports
            return {report.node for report in reports if report.admitted} == set(ACCEPTORS)

        self._await("all acceptors", ACCEPTORS, may_all_vote)
