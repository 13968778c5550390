"""A closed loop that speaks the redpaxos wire protocol directly, without the client's threads.

It does no I/O: the caller passes in received frames, and sends the frames that refill() and overdue() return. Each
command has an id, so a retried command is executed only once.
"""

import itertools
import secrets
from collections import Counter
from collections.abc import Iterator

from benchmarks.load.base import Window
from benchmarks.measuring import Job, Sample, histogram
from redpaxos.channels.names import Channels
from redpaxos.protocol.effects import PROPOSERS
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.members import first_ballot_owner
from redpaxos.protocol.messages.codec import Codec, Envelope, GroupMessage
from redpaxos.protocol.messages.wire import FindLeader, LeaderInfo, Outcome, OutcomeKind, Submit, WireMessage
from redpaxos.protocol.values import Command

Frame = tuple[str, bytes]
"""A channel, and the payload to publish on it."""

OVERDUE_SECONDS = 1.0
LOCATE_SECONDS = 0.25


class Participant:
    """A client's identity on the wire: its name and its frame sequence numbers."""

    def __init__(self, cluster: str) -> None:
        self.name = f"load-{secrets.token_hex(6)}"
        self._cluster = cluster
        self._channels = Channels(cluster)
        self._codec = Codec(cluster, b"")
        self._incarnation = secrets.randbits(60)
        self._sent_count: Counter[str] = Counter()
        self.incoming = self._channels.incoming(self.name)

    def frame(self, target: str, group: str, message: WireMessage) -> Frame:
        """Return the next frame for this target."""
        channel = self.channel(target)
        return channel, self.encode(channel, self.number(channel), group, message)

    def channel(self, target: str) -> str:
        """Return the channel on which to send to this target."""
        return self._channels.outgoing(target, self.name)

    def number(self, channel: str) -> int:
        """Allocate the next sequence number of a channel."""
        self._sent_count[channel] += 1
        return self._sent_count[channel]

    def encode(self, channel: str, number: int, group: str, message: WireMessage) -> bytes:
        """Encode a frame with this sequence number."""
        messages = (GroupMessage(group, message),)
        return self._codec.encode(
            Envelope(self._cluster, self.name, "", "", self._incarnation, number, messages), channel
        )

    def open(self, channel: str, payload: bytes) -> tuple[str, list[WireMessage]]:
        """Decode a frame, and return its sender and its messages."""
        envelope = self._codec.decode(payload, channel)
        return envelope.source, [item.message for item in envelope.messages]


class ClosedLoop:
    """Runs one job. Like a client, it sends commands to the leader, and decrees to the owner of first ballots."""

    def __init__(self, participant: Participant, job: Job, window: Window, values: Iterator[bytes]) -> None:
        self._participant = participant
        self._job = job
        # The target of commands, once its incarnation is known; empty until a leader is known.
        self._leader = ""
        self._members: tuple[str, ...] = ()
        # The incarnation of each node's proposer, which every Submit includes.
        self._incarnations: dict[str, int] = {}
        self._attempts = itertools.count(secrets.randbits(48))
        self._window = window
        self._values = values
        self._number = 0
        # The first send time, last send time, group and command, by id.
        self._sent: dict[str, tuple[float, float, str, Command]] = {}
        # The number of new commands that the next refill may send.
        self._free = job.outstanding
        self._to_repeat: list[str] = []
        self._located_at = 0.0
        self._repeated = 0

    @property
    def is_done(self) -> bool:
        """Whether nothing is outstanding."""
        return not self._sent

    def receive(self, channel: str, payload: bytes, now: float) -> None:
        """Handle a received frame."""
        source, messages = self._participant.open(channel, payload)
        for message in messages:
            if isinstance(message, Outcome):
                self._answered(message, now)
            elif isinstance(message, LeaderInfo):
                self._incarnations[source] = message.incarnation
                self._members = message.members
                self._leader = message.leader or self._leader

    def refill(self, now: float) -> list[Frame]:
        """Return one new command for each completed one, until the job ends."""
        if self._leader not in self._incarnations:
            return self._locate(now)
        fresh = [self._next(now) for _ in range(self._free)] if now < self._window.end else []
        self._free = 0
        again = [self._sent[command_id][2:] for command_id in self._to_repeat if command_id in self._sent]
        self._repeated += len(again)
        self._to_repeat.clear()
        return self._frames([*again, *fresh])

    def overdue(self, now: float) -> list[Frame]:
        """Schedule overdue commands for a retry, and look up the leader again."""
        late = [command_id for command_id, (_, sent_at, _, _) in self._sent.items() if now - sent_at > OVERDUE_SECONDS]
        for command_id in late:
            first, _, group, command = self._sent[command_id]
            self._sent[command_id] = (first, now, group, command)
        self._to_repeat += late
        return self._locate(now) if late else []

    def sample(self, cpu_seconds: float) -> Sample:
        """Return the measurements."""
        found = self._window.latencies
        return Sample(len(found), self._job.seconds, self._window.total, histogram(found), cpu_seconds, self._repeated)

    def _next(self, now: float) -> tuple[str, Command]:
        command_id = f"{self._job.prefix}-{self._participant.name}-{self._number}"
        group = LOG if self._job.load == "log" else decree_group(f"{self._job.prefix}-{self._number}")
        self._number += 1
        command = Command(command_id, next(self._values))
        self._sent[command_id] = (now, now, group, command)
        return group, command

    def _answered(self, outcome: Outcome, now: float) -> None:
        if outcome.id not in self._sent:
            return
        if outcome.kind is OutcomeKind.DONE:
            self._window.answered(self._sent.pop(outcome.id)[0], now)
            self._free += 1
            return
        if outcome.kind is OutcomeKind.REDIRECT:
            self._leader = outcome.leader
        self._to_repeat.append(outcome.id)

    def _frames(self, commands: list[tuple[str, Command]]) -> list[Frame]:
        """Return one frame per command, or a single frame for all of them."""
        if self._job.style == "together" and commands:
            return [self._submit(LOG, tuple(command for _, command in commands))]
        return [self._submit(group, (command,)) for group, command in commands]

    def _submit(self, group: str, commands: tuple[Command, ...]) -> Frame:
        owner = first_ballot_owner(self._members) if group != LOG else self._leader
        target = owner if owner in self._incarnations else self._leader
        # Use the same channel as real clients, so that the acceptor on the proposer's node is not woken.
        return self._participant.frame(
            f"{target}/desk", group, Submit(commands, next(self._attempts), self._incarnations[target])
        )

    def _locate(self, now: float) -> list[Frame]:
        if now - self._located_at < LOCATE_SECONDS:
            return []
        self._located_at = now
        return [self._participant.frame(PROPOSERS, LOG, FindLeader())]
