"""Propose one request, count its votes and answer, without a cycle. paxos/fast_path.py makes the decisions."""

from collections.abc import Callable

from redpaxos.actors.fast_path.frames import FastPath
from redpaxos.actors.fast_path.known_senders import KnownSenders
from redpaxos.actors.outgoing.outbox import Outbox
from redpaxos.actors.published.intake import JsonIntake
from redpaxos.actors.timers import Timers
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.effects import Effects
from redpaxos.paxos.fast_path import LeaderFastPath, Request
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.codec import Envelope
from redpaxos.paxos.messages.local import Message
from redpaxos.paxos.messages.wire import Accepted, Call
from redpaxos.paxos.requests.commands import CommandHandler
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.paxos.rollback_detection.detector import RollbackDetector


class ProposerFastPath(FastPath):
    """Carries out the effects of the leader's fast path."""

    def __init__(
        self,
        wiring: Wiring,
        known_senders: KnownSenders,
        outbox: Outbox,
        timers: Timers,
        *,
        detector: RollbackDetector,
        json_intake: JsonIntake,
        touched: dict[str, RoleGroup],
        collect: Callable[[str, Effects], None],
        end_cycle: Callable[[], None],
    ) -> None:
        """Take the parts of the cycle. `touched` holds the role groups that `end_cycle` flushes."""
        super().__init__(wiring, known_senders, outbox, timers)
        self._time = wiring.context.time
        self._clock = wiring.clock
        self._meter = outbox.meter
        self._detector = detector
        self._json_intake = json_intake
        self._touched = touched
        self._collect = collect
        self._end_cycle = end_cycle

    def attach(self, roles: RoleGroup) -> None:
        """Use these roles of the log from now on."""
        self._log = roles
        self.leader = LeaderFastPath(self._wiring.context, roles)
        # role() searches all roles, which is too slow for each proposal.
        self._commands = roles.role(CommandHandler)

    def take(self, channel: str, envelope: Envelope, message: Message) -> bool:
        """Propose a lone operation, or count a vote for it. Return False if the frame needs a cycle."""
        self._time.milliseconds = self._clock()
        # lets_pass() comes last, because it also notes the frame as received.
        if not self.leader.fits(envelope.source, message) or not self._known_senders.lets_pass(channel, envelope):
            return False
        if type(message) is Accepted:
            # The vote that completes a quorum has the slot executed, and gives the replica's effects.
            executed = self.leader.count(envelope.source, message)
            if executed is not None:
                self._answer(executed)
        elif isinstance(message, Request):
            self._meter.note_request(LOG, envelope.source, message)
            self._propose(envelope.source, message)
        return True

    def take_json(self, channel: str, payload: bytes) -> bool:
        """Propose a lone proposal of the JSON channel. Return False if it needs a cycle."""
        # The fast path sends at once. So the search for a clone must be over, and the detector must need no sync.
        if not self._detector.is_alive or self._detector.needs_sync:
            return False
        request = self._json_intake.single_command(channel, payload)
        if request is None:
            return False
        self._time.milliseconds = self._clock()
        if not self.leader.fits(self._node, request):
            return False
        self._meter.note_fast_path_published(request.commands[0])
        self._propose(self._node, request)
        return True

    def _propose(self, source: str, call: Request) -> None:
        """Send the proposal, and then let the own acceptor vote, so that all acceptors sync at the same time."""
        effects = self.leader.propose(call)
        self._timers.change(LOG, effects.timers)
        own_proposal = self._outbox.propose_now(effects.send)
        if not isinstance(call, Call):
            self._timers.change(LOG, self._commands.note_proposed(source, call).timers)
        if own_proposal is None:
            return  # No acceptor runs beside this actor, or the proposal is not for it.
        vote_inline = self._wiring.vote_inline
        own_vote = None if vote_inline is None else vote_inline(*own_proposal)
        if own_vote is None:
            # The acceptor's fast path has not run, so the acceptor gets the proposal as an ordinary frame.
            self._outbox.hand_over(*own_proposal)
            return
        channel, envelope = own_vote
        if not self.take(channel, envelope, envelope.messages[0].message):
            # The fast path has declined to count the own vote, so the next cycle gets it as an ordinary frame.
            self._wiring.mailbox.deliver(channel, self._wiring.codec.encode(envelope, channel))

    def _answer(self, executed: Effects) -> None:
        """Answer the client of a chosen slot, and only then update the roles, so that the client waits less."""
        answer = self.leader.answer(executed)
        if answer is None:
            # The slot has led to more than one plain answer, so it ends as a cycle does.
            self._touched[LOG] = self._log
            self._collect(LOG, self.leader.settle(executed, is_answered=False))
            self._end_cycle()
            return
        self._outbox.send_now(answer)
        self._meter.note_fast_path_answer(answer)
        # settle() brings the roles behind the slot. If it has no decisions to send to other learners now, only the
        # record of the learned slot is left, which needs no sync and may be put off.
        effects = self.leader.settle(executed, is_answered=True)
        if effects.send:
            self._collect(LOG, effects)
            self._outbox.write_then_send()
        else:
            self._timers.change(LOG, effects.timers)
            self._outbox.write_later(effects.persist)
