"""Detect replicas whose state or log differs from the majority.

The leader periodically adds a digest request to a batch. Each replica that executes the batch sends the leader a digest
of its state. The leader writes the majority's digest to the log, and a replica with a different digest stops. A leader
whose state differs stops immediately. A leader whose log differs stops only when it executes the majority's digest,
like any replica. The digest has to be in the log first because a restart does not repair a log: the restarted node must
stop at that slot again instead of leading. The leader also stops if several consecutive checks find no majority.

An idle cluster has no batch to carry the request. So if a user-defined machine was called and then stays idle for one
period, the leader proposes a standalone check. It repeats that check only if replicas differ without a majority. In an
idle cluster no later check would include a slow replica, so the standalone check accepts late digests until it finds a
majority.

Which replicas count:
- Only members, if at least two of them respond.
- A replica restored from another replica's snapshot counts only after a majority digest has confirmed it.
- If too few other replicas remain to form that majority, restored replicas count once every member has reported the
  same digest.

A command that raises an exception triggers a check immediately, because it may have raised on only one replica:
- The leader replies to the caller once a majority of the members has reported the same digest as the leader. Members
  may be down or have no replica, so the leader also replies if the check ends and no replica differs. That does not
  apply if all other replicas have stopped responding since the previous check.
- A follower keeps requesting a check until the log has confirmed its digest, so a diverged follower stops even if the
  cluster is idle.

A replica that lacks a state machine drops its state at the first slot that needs the machine, and so reports no digest.
"""

from collections import Counter
from typing import assert_never, get_args

from msgspec import Struct

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, Effects, Send, StartTimer, sending, sending_local
from redpaxos.protocol.errors import NoMajorityDigestError, StateDiffersError
from redpaxos.protocol.hooks import Observing
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    Deposed,
    Elected,
    Executed,
    Expired,
    Following,
    Piggyback,
    Propose,
    SendAfterCheck,
)
from redpaxos.protocol.messages.replicas import AskCheck, StateDigest
from redpaxos.protocol.messages.wire import Result, Results
from redpaxos.protocol.values import DigestRequest, MajorityDigest
from redpaxos.replica.execution.replica import Replica

ConsistencyCheckMessage = Executed | StateDigest | AskCheck | SendAfterCheck | Elected | Deposed | Following | Expired

CONSISTENCY_CHECK = "audit"
ASK_FOR_CHECK = "ask for a check"
_MAX_UNDECIDED = 3
# The majority's digest reaches the log after one check period, so a replica waits longer before it retries.
_RETRY_PERIODS = 2


class _Urgency(Struct):
    """The leader's state for urgent checks in one term.

    An urgent check is needed when a command raises an exception or the cluster goes idle.
    """

    # Whether a new check is needed, and whether its digest request has been proposed.
    is_needed: bool = False
    is_proposed: bool = False
    # Whether the most recent check is urgent and has not yet announced a majority digest.
    is_urgent: bool = False
    # Pending client results: those covered by the most recent check, and those that need a later check.
    covered: list[tuple[str, Result]] = []
    uncovered: list[tuple[str, Result]] = []


class _IdlePeriod(Struct):
    """The idle period since the last call to a user-defined machine, as sampled by the leader at each heartbeat."""

    # The slot of that call; None if the log has confirmed a digest that covers it.
    called_slot: int | None = None
    began_at_milliseconds: float = 0
    is_checked: bool = False


class ConsistencyCheck(Observing):
    """Reports this replica's digests to the leader, and compares the digests of all replicas while this node leads."""

    handles = get_args(ConsistencyCheckMessage)
    observes = Executed
    is_idle = True

    def __init__(self, context: NodeContext, replica: Replica) -> None:
        self._node = context.node
        self._members = context.quorum.members
        self._settings = context.settings
        self._time = context.time
        self._replica = replica
        self._leader = ""
        # ZERO while this node does not lead.
        self._ballot: Ballot = ZERO
        # Whether a check is in progress, its slot, and the digest that each replica reported.
        self._is_checking = False
        self._slot = 0
        self._digests: dict[str, int] = {}
        # The digests of unconfirmed replicas that were restored from another replica's snapshot.
        self._unconfirmed_digests: dict[str, int] = {}
        # The replicas that responded to the previous check. They still count, so that missing responses cannot turn a
        # minority into the majority.
        self._reported_before: frozenset[str] = frozenset()
        # The number of consecutive checks in which replicas differed and no digest had a majority.
        self._undecided_count = 0
        # The log clock time at which the next check is due; -1 until a slot is executed in this term.
        self._due_at = -1
        self._urgency = _Urgency()
        self._idle_period = _IdlePeriod()
        # Whether the timer for retrying a check request is running.
        self._is_asking = False

    def handle(self, source: str, message: ConsistencyCheckMessage) -> Effects:
        """Report this replica's digest to the leader or, as the leader, collect and compare the digests."""
        match message:
            case Executed():
                effects = NOTHING
                # A slot has a digest only if its batch requested one. Other slots matter only to their leader.
                if message.digest or message.ballot == self._ballot:
                    effects = self._executed(message)
                # `raised_slot` is the last slot in which a command raised, until the log confirms a digest of it.
                if self._replica.executor.digests.raised_slot is not None and not self._is_asking:
                    effects += self._ask_for_check()
                return effects
            case StateDigest():
                is_awaited = self._is_checking or self._urgency.is_urgent
                if not is_awaited or message.slot != self._slot:
                    return NOTHING
                return self._record(source, message.digest, is_unconfirmed=message.is_unconfirmed)
            case AskCheck() | SendAfterCheck():
                return self._need_check(message) if self._ballot != ZERO else NOTHING
            case Expired():
                return self._expired(message.timer)
            case Following():
                self._leader = message.leader
                return self._ask_for_check()
            case Elected() | Deposed():
                self._ballot = message.ballot if isinstance(message, Elected) else ZERO
                self._is_checking = False
                self._digests = {}
                self._reported_before = frozenset()
                self._undecided_count = 0
                self._due_at = -1
                self._idle_period = _IdlePeriod()
                # Clients whose results are dropped here retry with the next leader.
                has_raised = self._replica.executor.digests.raised_slot is not None
                self._urgency = _Urgency(is_needed=self._ballot != ZERO and has_raised)
                return self._propose_check()
            case _:
                assert_never(message)

    def _expired(self, timer: str) -> Effects:
        if timer == ASK_FOR_CHECK:
            return self._ask_for_check()
        if timer == HEARTBEAT and self._ballot != ZERO:
            return self._check_when_idle()
        return self._end_check() if timer == CONSISTENCY_CHECK and self._is_checking else NOTHING

    def _check_when_idle(self) -> Effects:
        """As the leader, propose one check if no user-defined machine has been called for a period."""
        called_slot = self._replica.executor.use.called_slot
        now = self._time.milliseconds
        # A new call restarts the idle period.
        if called_slot != self._idle_period.called_slot:
            self._idle_period = _IdlePeriod(called_slot, began_at_milliseconds=now)
        if called_slot is None or self._idle_period.is_checked:
            return NOTHING
        if now < self._idle_period.began_at_milliseconds + self._settings.audit_seconds * 1000:
            return NOTHING
        self._idle_period.is_checked = True
        # The result of this check is written to the log immediately, so a replica that was down finds it later.
        self._urgency.is_needed = True
        return self._propose_check()

    def _executed(self, message: Executed) -> Effects:
        """Handle an executed slot's digest. If the slot has none, request a digest when a check is due."""
        if message.digest:
            return self._executed_request(message)
        # A new check would end the current one, so do not request one while results are waiting for it.
        if message.clock < self._due_at or self._urgency.covered:
            return NOTHING
        if not (message.results or message.entries):
            # Otherwise the slots of one check would trigger the next, and the cluster would never go idle.
            return NOTHING
        # The first slot of a term only starts the period. Later requests are piggybacked on the next batch.
        is_first = self._due_at < 0
        self._due_at = message.clock + round(self._settings.audit_seconds * 1000)
        return NOTHING if is_first else sending_local(Piggyback(DigestRequest()))

    def _executed_request(self, message: Executed) -> Effects:
        """Report the digest to the leader or, as the leader that requested it, begin a check."""
        if message.ballot != self._ballot:
            # A replica that catches up also executes the digest requests of former leaders.
            is_awaited = message.ballot.node == self._leader and self._leader != self._node
            report = StateDigest(message.slot, message.digest, self._replica.is_unconfirmed)
            return sending(self._leader, report) if is_awaited else NOTHING
        # End any check that is still in progress. The new check covers all pending results.
        effects = self._compare_digests(is_urgent=False) if self._is_checking else NOTHING
        self._is_checking = True
        self._slot = message.slot
        self._digests = {}
        self._unconfirmed_digests = {}
        waiting = self._urgency.covered + self._urgency.uncovered
        self._urgency = _Urgency(is_urgent=self._urgency.is_needed or bool(waiting), covered=waiting)
        effects += self._record(self._node, message.digest, is_unconfirmed=self._replica.is_unconfirmed)
        return effects + Effects(timers=(StartTimer(CONSISTENCY_CHECK, self._settings.audit_seconds),))

    def _record(self, replica: str, digest: int, *, is_unconfirmed: bool) -> Effects:
        """Record a replica's digest. An urgent check evaluates it without waiting for the timer."""
        digests = self._unconfirmed_digests if is_unconfirmed else self._digests
        digests[replica] = digest
        if not self._urgency.is_urgent:
            return NOTHING
        counts = Counter(self._digests[member] for member in self._members & self._digests.keys())
        if not self._is_checking:
            # A late digest may complete a majority of the members. Otherwise it does not count as another check.
            is_decided = 2 * max(counts.values(), default=0) > len(self._members)
            return self._compare_digests(is_urgent=True) if is_decided else NOTHING
        # All members have responded and they differ, so there is no reason to wait.
        if len(counts) > 1 and counts.total() == len(self._members):
            return self._end_check()
        # Reply to the callers as soon as a majority of the members has this leader's digest.
        own = (self._digests | self._unconfirmed_digests)[self._node]
        has_majority = 2 * counts[own] > len(self._members)
        return self._reply_to_callers() + self._propose_check() if has_majority else NOTHING

    def _end_check(self) -> Effects:
        """Compare the digests, and start another check if results are still pending."""
        reported = self._digests | self._unconfirmed_digests
        # If no replica differs, reply to the callers even without a majority. The exception is when only this leader
        # responded, although others responded to the previous check: they may have stopped because they differ.
        have_others_stopped_responding = len(reported) == 1 and not self._reported_before <= {self._node}
        is_undisputed = len(set(reported.values())) == 1 and not have_others_stopped_responding
        effects = self._compare_digests(is_urgent=self._urgency.is_urgent)
        if is_undisputed:
            effects += self._reply_to_callers()
        # Results that were not sent have to wait for a later check.
        urgency = self._urgency
        if urgency.covered:
            urgency.is_needed = True
        urgency.uncovered = urgency.covered + urgency.uncovered
        urgency.covered = []
        return effects + self._propose_check()

    def _compare_digests(self, *, is_urgent: bool) -> Effects:
        """Find the majority's digest, now that every replica has had time to report."""
        self._is_checking = False
        confirmed = self._digests
        reported = self._digests | self._unconfirmed_digests
        replicas = self._reported_before | confirmed.keys()
        self._reported_before = frozenset(confirmed)
        # If at least two members participate, ignore non-members.
        if len(replicas & self._members) > 1:
            replicas &= self._members
        digests = [digest for replica, digest in confirmed.items() if replica in replicas]
        # A single digest confirms nothing, so the restored replicas have to count too.
        if len(digests) < 2:
            return self._confirm_copies(reported, is_urgent=is_urgent)
        (digest, count), *others = Counter(digests).most_common()
        # No digest has a majority. If all digests agree, too few replicas responded, which is not a mismatch.
        if 2 * count <= len(replicas):
            return self._count_no_majority(confirmed) if others else NOTHING
        self._undecided_count = 0
        if reported.get(self._node, digest) != digest:
            majority = MajorityDigest(self._slot, digest)
            if self._replica.executor.digests.shows_log_mismatch(majority):
                self._urgency.is_urgent = False
                return sending_local(Propose((majority,)))
            raise StateDiffersError(
                f"state differs: after slot {self._slot}, {count} of {len(replicas)} replicas agree, this one does not"
            )
        # A diverged replica stops only when it finds the majority's digest in the log, so write that immediately.
        return self._announce(digest, is_urgent=is_urgent or set(reported.values()) != {digest})

    def _announce(self, digest: int, *, is_urgent: bool) -> Effects:
        """Write the majority's digest to the log, immediately or with the next batch.

        The caller has found that the digest matches this leader's.
        """
        majority = MajorityDigest(self._slot, digest)
        self._urgency.is_urgent = False
        return self._reply_to_callers() + sending_local(Propose((majority,)) if is_urgent else Piggyback(majority))

    def _confirm_copies(self, reported: dict[str, int], *, is_urgent: bool) -> Effects:
        """Accept the state of replicas that copied a snapshot, provided that every member reported the same digest."""
        is_unanimous = len(reported) > 1 and self._members <= reported.keys() and len(set(reported.values())) == 1
        return self._announce(reported[self._node], is_urgent=is_urgent) if is_unanimous else NOTHING

    def _count_no_majority(self, confirmed: dict[str, int]) -> Effects:
        """Count a check in which replicas differ without a majority. Stop the node after several in a row."""
        self._undecided_count += 1
        if self._undecided_count < _MAX_UNDECIDED:
            # An idle cluster also needs another check.
            self._idle_period = _IdlePeriod()
            return NOTHING
        digests = ", ".join(f"{node} {digest}" for node, digest in sorted(confirmed.items()))
        raise NoMajorityDigestError(
            f"state differs: after slot {self._slot} no digest has a majority, "
            f"so it is unknown which replica is right: {digests}"
        )

    # ---- after a command has raised ----------------------------------------------------------------------------------

    def _ask_for_check(self) -> Effects:
        """As a follower, ask the leader for a check if a command has raised since the last confirmed digest."""
        slot = self._replica.executor.digests.raised_slot
        self._is_asking = False
        if slot is None or self._leader in ("", self._node):
            return NOTHING
        self._is_asking = True
        timer = StartTimer(ASK_FOR_CHECK, _RETRY_PERIODS * self._settings.audit_seconds)
        return Effects(send=(Send(self._leader, AskCheck(slot)),), timers=(timer,))

    def _need_check(self, message: AskCheck | SendAfterCheck) -> Effects:
        """As the leader, schedule a check because a result reports an exception, or because a follower asks for one."""
        if isinstance(message, SendAfterCheck):
            self._urgency.uncovered += message.results
        elif self._is_urgently_checking(message.slot):
            return NOTHING
        self._urgency.is_needed = True
        return self._propose_check()

    def _is_urgently_checking(self, slot: int) -> bool:
        """Return whether an urgent check that covers this slot is in progress."""
        return self._is_checking and self._urgency.is_urgent and slot <= self._slot

    def _propose_check(self) -> Effects:
        """Propose a digest request if one is needed.

        Defer the request while results are waiting for the current check, because a new check would end the current
        one.
        """
        urgency = self._urgency
        if not urgency.is_needed or urgency.is_proposed:
            return NOTHING
        if urgency.covered:
            return NOTHING
        urgency.is_proposed = True
        return sending_local(Propose((DigestRequest(),)))

    def _reply_to_callers(self) -> Effects:
        """Send the results that were waiting for the current check."""
        covered = self._urgency.covered
        self._urgency.covered = []
        end_slot = self._replica.executor.end_slot
        return Effects(send=tuple(Send(client, Results((result,), end_slot)) for client, result in covered))
