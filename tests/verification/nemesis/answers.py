"""Compare every answer of real actor processes with their log, while proposers are killed, paused and cut off.

Run it as `python -m tests.verification.nemesis.answers [TAKEOVERS [FILE [SEED]]]`. The proposals and the rules are the
simulator's. A seed fixes the requests and the faults, but not their timing.

In each takeover, the followers are absent while the leader commits, erases and trims. The leader fails when they
return. Entries are removed only after they were read, so the run knows every value.
"""

import signal
import sys
import time
from argparse import ArgumentParser
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import msgspec
import redis

from redpaxos.errors import UndecidedError
from redpaxos.protocol.groups import LOG, decree_name
from redpaxos.protocol.headers import bare
from redpaxos.protocol.values import Append, Entry, Part
from redpaxos.simulation.checkers.answers import Answer, AnswerHistory, Proposal, is_settled, wrong_answers
from redpaxos.simulation.clients.client import append_payload, group_of, json_payload
from redpaxos.simulation.scenarios.targeted.answers import FEATURES, LOW_VALUE_BYTES, ProposalWorkload
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.parts import Ended, parse_arguments, work_off
from tests.helpers.proxy import Proxy
from tests.helpers.servers import RedisServer

TAKEOVERS_PER_CLUSTER = 6
_PREFIX = "redpaxos:test:"
_PROPOSERS = ("p1", "p2", "p3")
_EPHEMERAL = "p3"


class Publisher:
    """Publishes proposals, and records their answers and the entries."""

    def __init__(self, connection, subscription, client, chance, *, has_mixed_limits):
        self._connection = connection
        self._subscription = subscription
        self._client = client
        self._chance = chance
        self._workload = ProposalWorkload(Random(chance.random()), FEATURES)
        self.log = AnswerHistory([], erased=set(), has_mixed_limits=has_mixed_limits)
        self._histories = {LOG: self.log}
        self._proposals = {}
        self._by_reply = {}
        # The highest revision, and each stream's highest version, in any answer so far.
        self._last_revision = 0
        self._last_versions = {}
        for name in ("chosen", "rejected", "reply:*"):
            subscription.psubscribe(_PREFIX + name)
            assert subscription.get_message(timeout=DEADLINE_SECONDS)["type"] == "psubscribe"

    def propose(self, step_count):
        """Publish single proposals and bursts, with a short pause after each."""
        for _ in range(step_count):
            for _ in range(self._chance.choice((1, 1, 1, 2, 12))):
                self._publish(self._workload.draw())
            self._listen(0.03)

    def erase_and_trim(self):
        """Remove some of the latest entries, or all."""
        self._read_log()
        end = len(self.log.entries)
        revisions = {revision for revision in range(max(1, end - 9), end + 1) if self._chance.random() < 0.2}
        self.log.erased |= revisions
        if revisions:
            self._client.erase(sorted(revisions), timeout=DEADLINE_SECONDS)
        if self._chance.random() < 0.7:
            self._client.trim(max(1, end + 1 - self._chance.choice((0, 2, 20))), timeout=DEADLINE_SECONDS)

    def retry_patiently(self):
        """Retry the proposals that have an id and a reply channel. Return the problems of those that stay open."""
        deadline = time.monotonic() + 2 * DEADLINE_SECONDS
        while (requests := self._unsettled()) and time.monotonic() < deadline:
            for request in self._chance.sample(requests, min(len(requests), 8)):
                self._publish(request)
            self._listen(0.05)
        return [f"a patient retry gets no final answer: {self._proposals[request]}" for request in requests]

    def wrong_answers(self):
        """Read the final entries, and yield the problems of all answers so far."""
        self._read_log()
        for group, history in self._histories.items():
            if group != LOG:
                with suppress(UndecidedError):
                    history.entries = [_entry(self._client.decision(decree_name(group), timeout=DEADLINE_SECONDS))]
            sent = {bare(value) for proposal in history.proposals for value in proposal.append.values}
            yield from (f"nobody proposed {entry}" for entry in history.entries if entry.value not in sent)
            # A publisher cannot see when a process reads its copy.
            yield from wrong_answers(history, is_delayed=lambda *_: True)

    def _unsettled(self):
        self._read_log()
        return [
            request
            for request, proposal in self._proposals.items()
            if request.id and request.reply and not any(is_settled(self.log, answer) for answer in proposal.answers)
        ]

    def _publish(self, request):
        if proposal := self._proposals.get(request):
            proposal.copy_count += 1
        else:
            proposal = Proposal(self._append(request), known_count=0 if request.key else self._last_revision)
            self._proposals[request] = proposal
            self._by_reply[request.reply] = proposal
            group = group_of(request)
            empty = AnswerHistory([], group, has_mixed_limits=self.log.has_mixed_limits)
            self._histories.setdefault(group, empty).proposals.append(proposal)
        payload = json_payload(request) if request.key else append_payload(proposal.append, request.reply)
        self._connection.publish(_PREFIX + "propose", payload)

    def _append(self, request):
        """Return a request's append, with conditions that count from the last known revision and versions."""
        parts = tuple(
            Part(part.stream, part.count, _condition(self._last_versions.get(part.stream, 0), part.version_offset))
            for part in request.parts
        )
        revision = _condition(self._last_revision, request.revision_offset)
        values = request.values or (request.value,)
        return Append(request.id, values, bool(request.values), revision, request.after, parts)

    def _listen(self, seconds):
        """Record answers until none has arrived for this long."""
        while message := self._subscription.get_message(timeout=seconds):
            answer = msgspec.json.decode(message["data"], type=Answer)
            _, _, reply = message["channel"].decode().partition(":reply:")
            if reply:
                self._by_reply[reply].answers.append(answer)
            elif answer.group in self._histories:
                self._histories[answer.group].broadcasts.append(answer)
            if answer.group == LOG:
                self._last_revision = max(self._last_revision, answer.revision)
                self._last_versions[answer.stream] = max(self._last_versions.get(answer.stream, 0), answer.version)

    def _read_log(self):
        decisions = self._client.log(len(self.log.entries) + 1, needs_quorum=True, timeout=DEADLINE_SECONDS)
        self.log.entries += map(_entry, decisions)


def _condition(last, offset):
    return None if offset is None else last + offset


def _entry(decision):
    place = decision.revision, decision.slot, decision.ballot
    in_stream = {"stream": decision.stream or "", "version": decision.version or 0}
    return Entry(*place, decision.id or "", decision.json, decision.count, **in_stream)


class Proposers:
    """Starts the proposers, each with its own settings and its own way to Redis, and injects their faults."""

    def __init__(self, cluster, proxies, settings):
        self._cluster = cluster
        self._proxies = proxies
        for name, own in settings.items():
            lines = ["[settings]", *(f"{key} = {value}" for key, value in own.items())]
            (cluster.directory / f"{name}.toml").write_text("\n".join(lines))
            self._start(name)

    def _start(self, name):
        options = ["--config", str(self._cluster.directory / f"{name}.toml"), *["--ephemeral"] * (name == _EPHEMERAL)]
        self._cluster.url = self._proxies[name].url
        self._cluster.start(name, roles="proposer", options=options)

    def inject(self, name, fault):
        """Begin a fault, and return the function that ends it."""
        if fault == "kill":
            self._cluster.kill(name)
            return partial(self._start, name)
        self._cluster.freeze(name)
        if fault == "cut":
            # Redis forgets the subscriptions, so the process misses everything until it has connected again.
            self._proxies[name].drop(silently=False)
        return partial(self._cluster.signal, name, signal.SIGCONT)


def _running_leader(cluster, client):
    """Wait until every proposer reports and follows one leader, and return the name of that process."""
    eventually(lambda: {each["node"].partition(".")[0] for each in client.status()} >= set(_PROPOSERS))
    return cluster.leader(client).partition(".")[0]


def judge_takeovers(seed, takeover_count):
    """Run one cluster, and return the log's history and the problems. Every third seed has different `value_bytes`."""
    chance = Random(seed)
    has_mixed_limits = seed % 3 == 2
    settings = {
        name: {"value_bytes": LOW_VALUE_BYTES, "waiting_bytes": chance.choice((5_000, 20_000, 1_000_000))}
        for name in _PROPOSERS
    }
    if has_mixed_limits:
        del settings["p2"]["value_bytes"]
    with (
        TemporaryDirectory() as directory,
        RedisServer() as server,
        ExitStack() as proxies,
        Cluster(server, Path(directory), layout=ACTORS) as cluster,
        cluster.client() as client,
        redis.Redis.from_url(server.unix_url) as connection,
        connection.pubsub() as subscription,
    ):
        cluster.start(*cluster.members, "l1")
        proposers = Proposers(cluster, {name: proxies.enter_context(Proxy(server)) for name in _PROPOSERS}, settings)
        publisher = Publisher(connection, subscription, client, chance, has_mixed_limits=has_mixed_limits)
        faults = partial(chance.choice, ("kill", "pause", "cut"))
        for _ in range(takeover_count):
            leader = _running_leader(cluster, client)
            returns = [proposers.inject(name, faults()) for name in _PROPOSERS if name != leader]
            publisher.propose(25)
            publisher.erase_and_trim()
            publisher.propose(5)
            return_leader = proposers.inject(leader, faults())
            for return_follower in returns:
                return_follower()
            publisher.propose(40)
            return_leader()
            publisher.propose(10)
        _running_leader(cluster, client)
        problems = [*publisher.retry_patiently(), *publisher.wrong_answers()]
        problems += [f"{name} has ended: {line}" for name, line in cluster.ended().items()]
    return publisher.log, problems


def part(seed, takeover_count):
    log, problems = judge_takeovers(seed, takeover_count)
    answer_count = len(log.broadcasts) + sum(len(proposal.answers) for proposal in log.proposals)
    summary = f"{len(log.proposals)} proposals, {answer_count} answers, {len(problems)} problems"
    return Ended("\n".join([summary, *problems[:5]]), is_wrong=bool(problems))


if __name__ == "__main__":
    arguments = parse_arguments(ArgumentParser(description=__doc__), 60)
    parts = {
        f"seed {seed}": partial(part, seed, min(TAKEOVERS_PER_CLUSTER, arguments.count - done_count))
        for seed, done_count in enumerate(range(0, arguments.count, TAKEOVERS_PER_CLUSTER), arguments.seed)
    }
    sys.exit(bool(work_off(parts, arguments.kept, in_turn=True)))
