"""Find replicas whose state differs from the majority.

From time to time the leader adds a digest request to a batch. Each replica that executes the batch sends the leader a digest of its state.
The leader writes the majority's digest to the log, and a replica with a different digest stops. A leader that differs stops at once.
If several checks in a row find no majority, the leader stops as well.

Which replicas count:
- Only members, if at least two of them answer.
- A replica restored from another one's snapshot counts only after a majority digest has confirmed it.
- If too few others are left for that, restored replicas count once every member has answered with the same digest.
"""

from collections import Counter
from typing import assert_never, get_args

from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import NOTHING, Effects, StartTimer, sending, sending_local
from redpaxos.paxos.errors import NoMajorityDigestError, StateDiffersError
from redpaxos.paxos.messages.local import Deposed, Elected, Executed, Expired, Following, Piggyback, Propose
from redpaxos.paxos.messages.replicas import StateDigest
from redpaxos.paxos.replica.replica import Replica
from redpaxos.paxos.values import DigestRequest, MajorityDigest

ConsistencyCheckMessage = Executed | StateDigest | Elected | Deposed | Following | Expired

CONSISTENCY_CHECK = "audit"
_MAX_UNDECIDED = 3


class ConsistencyCheck:
    """The log's consistency check on one node: reports its digests, and compares all digests while the node leads."""

    handles = get_args(ConsistencyCheckMessage)

    def __init__(self, context: NodeContext, replica: Replica) -> None:
        self._node = context.node
        self._members = context.quorum.members
        self._settings = context.settings
        self._replica = replica
        self._leader = ""
        # ZERO while this node does not lead.
        self._ballot: Ballot = ZERO
        # Whether a check is under way, its slot, and the digest that each replica reported.
        self._is_checking = False
        self._slot = 0
        self._digests: dict[str, int] = {}
        # The digests of replicas that were restored from another one's snapshot, and are not confirmed yet.
        self._unconfirmed_digests: dict[str, int] = {}
        # The replicas that answered the check before. They still count: silence must not turn a minority into a majority.
        self._reported_before: frozenset[str] = frozenset()
        # Checks in a row in which replicas differed and no digest had a majority.
        self._undecided_count = 0
        # The log's clock at which the next check is due; -1 until something is executed in this term of leadership.
        self._due_at = -1

    def handle(self, source: str, message: ConsistencyCheckMessage) -> Effects:
        """Report this replica's digest to the leader or, as the leader, collect and compare the digests."""
        match message:
            case Executed():
                return self._executed(message) if message.digest or message.ballot == self._ballot else NOTHING
            case StateDigest():
                if self._is_checking and message.slot == self._slot:
                    self._record(source, message.digest, is_unconfirmed=message.is_unconfirmed)
                return NOTHING
            case Expired():
                return self._compare_digests() if message.timer == CONSISTENCY_CHECK else NOTHING
            case Following():
                self._leader = message.leader
                return NOTHING
            case Elected() | Deposed():
                self._ballot = message.ballot if isinstance(message, Elected) else ZERO
                self._is_checking = False
                self._digests, self._reported_before, self._undecided_count, self._due_at = {}, frozenset(), 0, -1
                return NOTHING
            case _:
                assert_never(message)

    def _executed(self, message: Executed) -> Effects:
        if message.digest:
            return self._executed_request(message)
        if message.clock < self._due_at or not (message.results or message.entries):
            return NOTHING
        is_first, self._due_at = self._due_at < 0, message.clock + round(self._settings.audit_seconds * 1000)
        return NOTHING if is_first else sending_local(Piggyback(DigestRequest()))

    def _executed_request(self, message: Executed) -> Effects:
        if message.ballot != self._ballot:
            # A replica that catches up also executes the digest requests of former leaders.
            is_awaited = message.ballot.node == self._leader != self._node
            report = StateDigest(message.slot, message.digest, self._replica.is_unconfirmed)
            return sending(self._leader, report) if is_awaited else NOTHING
        effects = self._compare_digests()
        self._is_checking, self._slot = True, message.slot
        self._digests, self._unconfirmed_digests = {}, {}
        self._record(self._node, message.digest, is_unconfirmed=self._replica.is_unconfirmed)
        return effects + Effects(timers=(StartTimer(CONSISTENCY_CHECK, self._settings.audit_seconds),))

    def _record(self, replica: str, digest: int, *, is_unconfirmed: bool) -> None:
        (self._unconfirmed_digests if is_unconfirmed else self._digests)[replica] = digest

    def _compare_digests(self) -> Effects:
        """Find the majority's digest, now that every replica had time to report."""
        if not self._is_checking:
            # The check has ended already.
            return NOTHING
        self._is_checking = False
        confirmed, reported = self._digests, self._digests | self._unconfirmed_digests
        replicas, self._reported_before = self._reported_before | confirmed.keys(), frozenset(confirmed)
        if len(replicas & self._members) > 1:
            replicas &= self._members
        digests = [digest for replica, digest in confirmed.items() if replica in replicas]
        if len(digests) < 2:
            return self._confirm_copies(reported)
        (digest, count), *others = Counter(digests).most_common()
        if 2 * count <= len(replicas):
            return self._note_no_majority(confirmed) if others else NOTHING
        self._undecided_count = 0
        if reported.get(self._node, digest) != digest:
            raise StateDiffersError(f"state differs: after slot {self._slot}, {count} of {len(replicas)} replicas agree, this one does not")
        majority = MajorityDigest(self._slot, digest)
        return sending_local(Piggyback(majority) if set(reported.values()) == {digest} else Propose((majority,)))

    def _confirm_copies(self, reported: dict[str, int]) -> Effects:
        """Confirm restored replicas, if every member has reported the same digest."""
        is_unanimous = len(reported) > 1 and self._members <= reported.keys() and len(set(reported.values())) == 1
        return sending_local(Piggyback(MajorityDigest(self._slot, reported[self._node]))) if is_unanimous else NOTHING

    def _note_no_majority(self, confirmed: dict[str, int]) -> Effects:
        self._undecided_count += 1
        if self._undecided_count < _MAX_UNDECIDED:
            return NOTHING
        digests = ", ".join(f"{node} {digest}" for node, digest in sorted(confirmed.items()))
        raise NoMajorityDigestError(
            f"state differs: after slot {self._slot} no digest has a majority, so it is unknown which replica is right: {digests}"
        )
