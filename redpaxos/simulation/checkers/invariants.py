"""Check the invariants of consensus at every write and every message of a simulated run.

- agreement: At most one value is chosen for a slot, and all learners, readers and clients get that value. If a node
  says that a value was decided at a ballot, a quorum voted for it at that ballot.
- validity: Only proposed values are chosen.
- one value a ballot: All Accepts and votes for one slot and ballot have the same value. Decrees of a node on an old log
  are exempt.
- promises: A promise never falls, not even in a restart. A vote has the ballot of the promise on disk.
- members: All acceptors that vote at one ballot have the same membership.
- chosen is for ever: Once a value is chosen, all Accepts and votes at higher ballots have it. This is claim P2b of
  Lamport, "Paxos Made Simple", section 2.2.
- durable first: A Prepare, Promise, Accepted, Nack, StoreRegistered or VotesPage says only what its sender has on disk,
  and omits nothing.
- synced is on disk: A store that is opened has a prefix of what was written, with everything that was synced.
- ballots: A proposer uses only its own ballots, and none again after a restart. A node on an old log may repeat ballots
  of decrees.
- one log: Revisions have no gaps, an id is executed once until it expires, and all replicas execute the same.
- one state: After the same slot all replicas have the same digest, and the sessions that follow from the log.
- releases: The log names a release only when every member has it, and no node speaks or executes as that release
  before.
- one history: A cluster on emptied disks never has the id of the one before.
- ephemeral: An ephemeral key exists exactly as long as its session, and a key with a time to live until the tick that
  ends it.
- leases: A session that was reported alive, or a key with a time to live, lasts its whole time from when the client
  asked.
- fencing: Each write to the key-value store has a higher revision than all before.
- outcomes: DONE names an entry of the log, and NOT_DONE a command that never appears there. An operation has the result
  of its one execution. Only a session that has ended is reported as ended.

The votes of a copy that is behind count for nothing, and its own proposals are not judged. If it meets a quorum without
a witness (lives.py), they count, and no violation after that is held against the nodes.
"""

import copy
from collections.abc import Callable, Sequence
from pathlib import Path
from traceback import extract_tb

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.actors.storage.base import Storage
from redpaxos.paxos.ballot import ZERO, Ballot
from redpaxos.paxos.batch import trimmed_value
from redpaxos.paxos.groups import FOUNDING, LOG, is_decree
from redpaxos.paxos.machines.kv.messages import (
    KEY_VALUE,
    Deleted,
    Found,
    Range,
    Written,
    decode_result,
    encode,
    result_decoder,
)
from redpaxos.paxos.machines.kv.store import KeyValue
from redpaxos.paxos.machines.port import Machine
from redpaxos.paxos.membership import decode_members
from redpaxos.paxos.messages.wire import Call, Result, ResultKind
from redpaxos.paxos.quorum import Quorum
from redpaxos.paxos.replica.replica import Replica
from redpaxos.paxos.replica.sessions import raised_in
from redpaxos.paxos.storage.cluster_id import founded_release
from redpaxos.paxos.storage.records import Learned, Marked, PeerStore, Promised, Record, RoundUsed, Truncated, Voted
from redpaxos.paxos.storage.releases import RELEASE
from redpaxos.paxos.values import Command, Entry, Operations
from redpaxos.simulation.checkers.facts import AcceptorFacts, Execution, Group, Slot, shown
from redpaxos.simulation.checkers.lives import Lives
from redpaxos.simulation.checkers.reference_replica import (
    ExecutedOperation,
    Machines,
    ReferenceReplica,
    checksum_of,
    raised_body,
)
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import PREFIX
from redpaxos.simulation.world.disks import Disk
from redpaxos.simulation.world.trace import render

ONE_HISTORY = "one history"
_EPHEMERAL = encode(Range(PREFIX))
_TICK_SECONDS = 0.001
"""The resolution of a node's clock, by which a session may end too early."""


class LeaseChecker:
    """Check that a session, or a key with a time to live, lasts as long as its client was told."""

    def __init__(self, reference: ReferenceReplica, now: Callable[[], float], shortest_second: float) -> None:
        """`shortest_second` is the least time that elapses while any node's clock counts one second; 0 if a clock may
        jump.
        """
        self._reference = reference
        self._now = now
        self._shortest_second = shortest_second
        # When each operation was first sent, by session and number.
        self._sent_at: dict[tuple[int, int], float] = {}
        # When each command was first sent.
        self._command_sent_at: dict[bytes, float] = {}
        # Until when each session must last, and when sessions expired.
        self._valid_until: dict[int, float] = {}
        self._expired_at: dict[int, float] = {}

    def note_call(self, call: Call) -> None:
        """Record a call that a client is about to send."""
        for action in call.actions:
            if isinstance(action, Operations):
                for number, command in enumerate(action.bodies, action.number):
                    self._command_sent_at.setdefault(command, self._now())
                    self._sent_at.setdefault((action.session, number), self._now())

    def check_alive(self, result: Result) -> str:
        """Return what is wrong with a result that says that the session is alive, or an empty string."""
        session = result.session
        numbers = range(result.number, result.number + len(result.bodies))
        sent_at = max((self._sent_at.get((session, number), -1.0) for number in numbers), default=-1.0)
        if sent_at < 0:
            return f"session {session} is reported alive, but its client sent no such operation"
        valid_until = sent_at + (self._reference.expiry_seconds[session] - _TICK_SECONDS) * self._shortest_second
        self._valid_until[session] = max(valid_until, self._valid_until.get(session, 0.0))
        if (expired_at := self._expired_at.get(session, valid_until)) < valid_until:
            return f"session {session} is reported alive until {valid_until:.4f}, but expired at {expired_at:.4f}"
        return ""

    def check_expired(self) -> str:
        """Return what is wrong with the keys and sessions that have just expired, or an empty string."""
        while self._reference.ephemeral.expired:
            write = self._reference.ephemeral.expired.pop()
            if (seconds := self._now() - self._command_sent_at[write.command]) < write.ttl * self._shortest_second:
                return f"the key of revision {write.revision} had {write.ttl} s to live, but has ended after {seconds:.4f} s"
        expired, self._reference.expired = self._reference.expired, []
        self._expired_at.update(dict.fromkeys(expired, self._now()))
        for session in expired:
            if self._now() < self._valid_until.get(session, 0.0):
                return f"session {session} was reported alive until {self._valid_until[session]:.4f}, but has expired"
        return ""


class Violation(Struct, frozen=True):
    """The name of an invariant that was violated, and the text that says how."""

    invariant: str
    text: str

    def __str__(self) -> str:
        return f"{self.invariant}: {self.text}"


class _RequestCounts:
    """Count the requests for one command, and those that were answered with NOT_DONE."""

    def __init__(self) -> None:
        self.request_count = 0
        self.not_done_count = 0


class Invariants:
    """Check all writes. redpaxos/simulation/checkers/message_checker.py checks all messages."""

    def __init__(
        self, quorum: Quorum, machines: Machines, now: Callable[[], float] = lambda: 0.0, shortest_second: float = 1.0
    ) -> None:
        """Start without any facts; `now` and `shortest_second` are those of LeaseChecker."""
        self.violation: Violation | None = None
        self.lives = Lives()
        # The id that the cluster had before the run, if it had one.
        self.given_ids: list[str] = []
        # Whether the violation came after a quorum without a witness.
        self.is_excused = False
        # The ids of the cluster before the disks were emptied, and whether a node without an acceptor has taken one
        # from a late frame.
        # That node belongs to the former history, of which these facts know nothing. It may keep the others from
        # founding a cluster.
        self.former_ids: list[str] = []
        self.has_heard_former = False
        reference = ReferenceReplica(machines)
        self.groups: dict[str, Group] = {LOG: Group(LOG, reference)}
        self.session_leases = LeaseChecker(reference, now, shortest_second)
        # Each membership's quorum by its number, the number in each acceptor's store, and the number that counts at
        # each ballot of a group.
        self._quorums = {quorum.number: quorum}
        self._numbers: dict[str, int] = {}
        self._membership_at_ballot: dict[tuple[str, Ballot], int] = {}
        self._acceptors: dict[tuple[str, str], AcceptorFacts] = {}
        self._rounds: dict[tuple[str, str], int] = {}
        # Pairs of a store and another store that it has registered on disk.
        self._remembered: set[tuple[str, str]] = set()
        self._has_revisions = machines.get(KEY_VALUE) is KeyValue
        self._last_revision = 0
        self._incarnations: dict[tuple[str, Ballot, str, bool], int] = {}
        # Nodes whose log's store was replaced by an old copy that the guard does not detect.
        self._rolled_back_nodes: set[str] = set()
        self._proposed: dict[str, set[Command]] = {}
        self._request_counts: dict[tuple[str, str], _RequestCounts] = {}
        # The commands that clients sent to state machines. The empty one keeps a session alive.
        self._operations: set[tuple[str, bytes]] = {("", b"")}
        # The first digest of all results before each slot, and the node that had it.
        self._result_digests: dict[int, tuple[int, str]] = {}
        # The first digest of the whole state before each slot, and the node that had it. Only slots with a digest
        # request have one.
        self._state_digests: dict[int, tuple[int, str]] = {}
        # How often nodes truncated the log.
        self.truncation_count = 0

    def fail(self, invariant: str, text: str) -> None:
        """Record a violation, unless there is one already. It ends the run."""
        if self.violation is None and (invariant == ONE_HISTORY or not self.has_heard_former):
            self.violation, self.is_excused = Violation(invariant, text), self.lives.is_unwitnessed

    @property
    def cluster_ids(self) -> list[str]:
        """Return the cluster's id, or nothing before it has one."""
        return self.given_ids or [entry.id for entry in self.group(FOUNDING).entries]

    @property
    def release(self) -> int:
        """Return the release to which the cluster has turned, by its log or by its id."""
        if self.given_ids:
            return RELEASE
        founded = [founded_release(entry.value) for entry in self.group(FOUNDING).entries]
        return max([self.group(LOG).reference.release, *founded])

    def group(self, name: str) -> Group:
        """Return the facts of this group."""
        known = self.groups.get(name)
        if known is None:
            known = self.groups[name] = Group(name)
        return known

    def acceptor(self, store_id: str, group: str) -> AcceptorFacts:
        """Return the facts of this store about this group."""
        key = (store_id, group)
        known = self._acceptors.get(key)
        if known is None:
            known = self._acceptors[key] = AcceptorFacts()
        return known

    # ---- writes ------------------------------------------------------------------------------------------------------

    def written(self, disk: Disk, records: Sequence[Record]) -> None:
        """Check what a replica has executed, before it is synced."""
        for record in records:
            if isinstance(record, Learned):
                self._learned(disk, record)
            elif isinstance(record, Marked):
                self.lives.marked(disk, {record.store: record.marks})
            elif isinstance(record, PeerStore) and record.store_id in self.former_ids:
                if self.is_member(disk.node):
                    self.fail(ONE_HISTORY, f"member {disk.node} takes the id {record.store_id} of a former cluster")
                self.has_heard_former = True

    def durable(self, disk: Disk, records: Sequence[Record]) -> None:
        """Check the promises, votes and rounds that are on disk from now on."""
        for record in records:
            match record:
                case Voted():
                    self._voted(disk, record)
                case Promised():
                    self._promised(disk, record)
                case RoundUsed():
                    self._round_used(disk, record)
                case Truncated():
                    self.truncation_count += disk.store == "log"
                case PeerStore():
                    self._remembered.add((disk.key, record.store_id))
                    if (
                        record.store.startswith("/members/")
                        and (membership := decode_members(record.store_id)) is not None
                    ):
                        self._quorums[membership.number] = membership.quorum
                        self._numbers[disk.key] = membership.number
                case _:
                    pass

    def opened(self, disk: Disk, storage: Storage) -> None:
        """Check that an opened store has its promises.

        A log that was replaced by an old copy may have forgotten rounds.
        """
        self.lives.opened(disk, storage)
        if disk.inconsistency:
            self.fail("synced is on disk", disk.inconsistency)
        if disk.is_rolled_back:
            self._rolled_back_nodes.add(disk.node)
            for (store_id, group), used in self._rounds.items():
                if store_id == disk.key:
                    self._rounds[store_id, group] = min(used, storage.round_used(group))
        for (store_id, group), facts in self._acceptors.items():
            if store_id == disk.key and storage.acceptor_state(group).promised < facts.promised:
                self.fail("promises", f"{disk.node} forgot its promise of {render(facts.promised)} in {group}")

    def copied(self, disk: Disk, other: Disk) -> None:
        """Let the copy of a disk begin with the facts of the original."""
        self.lives.copied(disk, other)
        self._acceptors |= {
            (other.key, group): copy.deepcopy(facts)
            for (key, group), facts in self._acceptors.items()
            if key == disk.key
        }
        self._rounds |= {(other.key, group): used for (key, group), used in self._rounds.items() if key == disk.key}
        self._remembered |= {(other.key, known) for key, known in self._remembered if key == disk.key}
        self._numbers[other.key] = self._numbers.get(disk.key, 0)

    def answered(self, key: str, group: str, ballot: Ballot, question: object) -> None:
        """Note that the acceptor on this disk takes part in a quorum at this ballot."""
        self.lives.answered(key, (group, ballot), question, self._quorums[self._numbers.get(key, 0)])

    def _promised(self, disk: Disk, record: Promised) -> None:
        facts = self.acceptor(disk.key, record.group)
        if record.ballot < facts.promised:
            self.fail(
                "promises",
                f"{disk.node} promised {render(record.ballot)} after {render(facts.promised)} in {record.group}",
            )
        facts.promised = record.ballot
        self.lives.act(disk.key)

    def _inherited(self, disk: Disk, record: Voted) -> None:
        """Check a vote of another acceptor that a new member has taken over."""
        facts = self.acceptor(disk.key, record.group)
        if record.ballot > facts.promised:
            self.fail(
                "promises",
                f"{disk.node} knows of a vote at {render(record.ballot)}, its promise is {render(facts.promised)}",
            )
        facts.votes[record.slot] = record
        facts.inherited.add((record.slot, record.ballot))

    def _voted(self, disk: Disk, record: Voted) -> None:
        if record.inherited:
            return self._inherited(disk, record)
        facts = self.acceptor(disk.key, record.group)
        where = f"{record.group} slot {record.slot}"
        if is_decree(record.group):
            # The first vote of a decree implies the promise.
            facts.promised = max(facts.promised, record.ballot)
        if record.ballot != facts.promised:
            self.fail(
                "promises",
                f"{disk.node} voted at {render(record.ballot)} in {where}, its promise is {render(facts.promised)}",
            )
        facts.votes[record.slot] = record
        facts.all_votes.add((record.slot, record.ballot))
        group = self.group(record.group)
        slot = group.slot(record.slot)
        self.lives.act(disk.key)
        self.answered(disk.key, record.group, record.ballot, (record.slot, record.value))
        self.proposed(disk.key, group, record.slot, record.ballot, record.value)
        voters = slot.voters.setdefault((record.ballot, record.value), set())
        voters.add(disk.node)
        number = self._numbers.get(disk.key, 0)
        if self._membership_at_ballot.setdefault((record.group, record.ballot), number) != number:
            self.fail(
                "members",
                f"{disk.node} voted at {render(record.ballot)} in {where} with another membership than earlier voters",
            )
        if not self.has_decided(record.group, record.slot, record.ballot, record.value):
            return None
        if slot.chosen_at == record.ballot and slot.value != record.value:
            self.fail("agreement", f"two values are chosen in {where}, both at {render(record.ballot)}")
        elif slot.chosen_at == ZERO or record.ballot < slot.chosen_at:
            self._chosen(group, record, slot)
        return None

    def _chosen(self, group: Group, record: Voted, slot: Slot) -> None:
        """Record a chosen value, and check P2b for all higher ballots seen so far. `proposed` checks later ones."""
        where = f"{group.name} slot {record.slot}"
        others = [
            (ballot, value) for ballot, values in slot.values.items() for value in values if value != record.value
        ]
        for ballot, value in others:
            if ballot > record.ballot:
                seen = f"{shown(value)} was proposed at {render(ballot)}"
                self.fail(
                    "chosen is for ever", f"{shown(record.value)} chosen at {render(record.ballot)} in {where}, {seen}"
                )
        slot.chosen_at, slot.value = record.ballot, record.value
        entries, operations = group.execute()
        if inconsistency := self.session_leases.check_expired():
            self.fail("leases", inconsistency)
        if inconsistency := group.reference.ephemeral.wrong_release:
            self.fail("releases", inconsistency)
        for entry in entries:
            self._executed(group, entry)
        for operation in operations:
            if (operation.machine, operation.command) not in self._operations:
                self.fail("validity", f"no client sent {render(operation)}")
            if self._has_revisions and operation.machine == KEY_VALUE:
                self._check_fencing(operation)

    def _check_fencing(self, operation: ExecutedOperation) -> None:
        """Check that revisions rise, because clients use them as fencing tokens."""
        result = result_decoder.decode(operation.body)
        if isinstance(result, Written) or (isinstance(result, Deleted) and result.count):
            if result.revision <= self._last_revision:
                self.fail("fencing", f"{render(operation)} has revision {result.revision}, after {self._last_revision}")
            self._last_revision = result.revision

    def _executed(self, group: Group, entry: Entry) -> None:
        if group.name != FOUNDING and Command(entry.id, entry.value) not in self._proposed.get(group.name, ()):
            self.fail("validity", f"no client proposed {render(entry)} in {group.name}")
        self._check_not_done(group, entry.id)

    def _round_used(self, disk: Disk, record: RoundUsed) -> None:
        key = (disk.key, record.group)
        if record.round <= self._rounds.get(key, 0):
            self.fail("ballots", f"{disk.node} uses round {record.round} again in {record.group}")
        self._rounds[key] = record.round

    def _learned(self, disk: Disk, record: Learned) -> None:
        group = self.group(record.group)
        where = f"{record.group} slot {record.slot}"
        if record.slot >= group.chosen_through:
            return self.fail("agreement", f"{disk.node} learned {shown(record.value)} for {where}, which is not chosen")
        slot = group.slot(record.slot)
        if not group.has_value(record.slot, record.value) or not self.has_decided(
            record.group, record.slot, record.ballot, slot.value
        ):
            seen = f"{shown(record.value)} at {render(record.ballot)}"
            return self.fail("agreement", f"{disk.node} learned {seen} for {where}, chosen is {shown(slot.value)}")
        found = Execution(record.first_revision, record.command_count, record.new_ids)
        if not group.is_execution(record.slot, found):
            return self.fail(
                "one log", f"{disk.node} executed {where} as {found}, expected {group.executions[record.slot]}"
            )
        return None

    def executed(self, node: str, replica: Replica) -> None:
        """Compare the log's replica on a node with the reference replica and with other nodes."""
        if replica.is_without_state:
            return None
        slot, executor = replica.next_slot, replica.executor
        if replica.restore_error:
            return self.fail("one state", f"{node}: {replica.restore_error}")
        expected = self.groups[LOG].reference.checksum_before(slot)
        if expected is None:
            return self.fail("agreement", f"{node} executed slot {slot - 1}, which is not chosen")
        digest, first = self._result_digests.setdefault(slot, (executor.digest, node))
        if digest != executor.digest:
            return self.fail(
                "one state", f"before slot {slot} {node} has the digest {executor.digest}, {first} had {digest}"
            )
        if digest_after := executor.digest_after(slot - 1):
            digest, first = self._state_digests.setdefault(slot, (digest_after, node))
            if digest != digest_after:
                return self.fail(
                    "one state", f"before slot {slot} {node} has the state digest {digest_after}, {first} had {digest}"
                )
        if checksum_of(executor.sessions) != expected:
            return self.fail("one state", f"before slot {slot} {node} has other sessions than follow from the log")
        return self._check_ephemeral(node, slot, executor.machines.get(KEY_VALUE))

    def _check_ephemeral(self, node: str, slot: int, store: Machine | None) -> None:
        """Check that the replica has exactly the ephemeral keys of open sessions."""
        if store is not None:
            found = decode_result(store.query(_EPHEMERAL))
            names = tuple(item.key for item in found.items) if isinstance(found, Found) else None
            if names != (right := self.groups[LOG].reference.ephemeral_before(slot)):
                self.fail("ephemeral", f"before slot {slot} {node} has the ephemeral keys {names}, expected {right}")

    # ---- proposals ---------------------------------------------------------------------------------------------------

    def proposed(self, key: str, group: Group, number: int, ballot: Ballot, value: bytes) -> None:
        """Check a proposal or vote: one value a ballot, and only the chosen value above the ballot that chose it."""
        if self.lives.is_behind(key):
            return
        slot = group.slot(number)
        values = slot.values.setdefault(ballot, set())
        if values and self.lives.is_behind(self.lives.askers.get((group.name, ballot), "")):
            # A reverted leader cannot know what it has proposed, nor can an acceptor that was cut off. Its value must
            # not be chosen.
            return
        values.add(value)
        if len(values) > 1 and not self._may_repeat(group.name, ballot):
            self.fail("one value a ballot", f"{group.name} slot {number} has two values at {render(ballot)}")
        if slot.chosen_at != ZERO and ballot > slot.chosen_at and value != slot.value:
            text = f"{group.name} slot {number}: {shown(value)} proposed at {render(ballot)}, chosen at {render(slot.chosen_at)}"
            self.fail("chosen is for ever", f"{text} is {shown(slot.value)}")

    def used(self, store_id: str, source: str, incarnation: int, group: str, ballot: Ballot, *, proposes: bool) -> None:
        """Check that the sender owns this ballot, has its round on disk and has not used it before.

        `proposes` is False for a Prepare.
        """
        self.lives.act(store_id)
        self.lives.askers[group, ballot] = store_id
        if ballot.node != source:
            self.fail("ballots", f"{source} proposes at {render(ballot)}")
        if self._rounds.get((store_id, group), 0) < ballot.round:
            self.fail("durable first", f"{source} uses {render(ballot)} in {group} before its round is on disk")
        # A proposer on an old log may repeat a Prepare at a ballot that no quorum promised.
        if self._may_repeat(group, ballot) or (source in self._rolled_back_nodes and not proposes):
            return
        # The peers refuse a node on other disks. So its ballots count separately, and the other invariants check its
        # proposals.
        first_incarnation = self._incarnations.setdefault((group, ballot, store_id, proposes), incarnation)
        if first_incarnation != incarnation:
            self.fail(
                "ballots",
                f"{source} uses {render(ballot)} in {group} in incarnations {first_incarnation} and {incarnation}",
            )

    def is_member(self, node: str) -> bool:
        """Return whether the node is among the latest members."""
        return node in self._quorums[max(self._quorums)].members

    def remembers(self, store_id: str, other: str) -> bool:
        """Return whether this store has, or had, the id of another store on disk."""
        return (store_id, other) in self._remembered

    def has_decided(self, group: str, number: int, ballot: Ballot, value: bytes) -> bool:
        """Return whether a quorum voted for this value in this slot at exactly this ballot."""
        slot = self.group(group).slots.get(number)
        voters = self.lives.counted(
            (group, ballot), (number, value), slot.voters.get((ballot, value), ()) if slot else ()
        )
        return self._quorums[self._membership_at_ballot.get((group, ballot), 0)].accepted(voters)

    def _may_repeat(self, group: str, ballot: Ballot) -> bool:
        """Return whether a node on an old log may repeat this ballot.

        It may not in the log, where a leader needs new promises first.
        """
        return ballot.node in self._rolled_back_nodes and is_decree(group)

    # ---- answers to clients ------------------------------------------------------------------------------------------

    def note_command(self, group: str, command: Command) -> None:
        """Record a command that a client is about to send."""
        self._proposed.setdefault(group, set()).add(command)
        if command.id:
            self._request_counts.setdefault((group, command.id), _RequestCounts()).request_count += 1

    def note_operation(self, machine: str, body: bytes) -> None:
        """Record an operation that a client is about to send to a state machine."""
        self._operations.add((machine, body))

    def check_result(self, who: str, client: str, result: Result) -> None:
        """Check the result of operations that a node sends to a client."""
        reference = self.groups[LOG].reference
        if (raised := raised_in(result)) is not None:
            result = replace(result, kind=ResultKind.DONE, bodies=(raised_body(raised.type_name),))
        match result.kind:
            case ResultKind.DONE:
                for number, body in enumerate(result.bodies, result.number):
                    done = reference.done.get((result.session, number))
                    if done is None or done.body != body:
                        told = f"{who} tells {client} {render(body)} for operation {number} of session {result.session}"
                        self.fail("outcomes", f"{told}, expected {render(done)}")
                if inconsistency := self.session_leases.check_alive(result):
                    self.fail("leases", f"{who} tells {client}: {inconsistency}")
            case ResultKind.OPENED if result.session not in reference.opened.get((client, result.number), ()):
                self.fail(
                    "outcomes",
                    f"{who} tells {client} of session {result.session}, which was not opened for this client",
                )
            case ResultKind.ALIVE if inconsistency := self.session_leases.check_alive(result):
                self.fail("leases", f"{who} tells {client}: {inconsistency}")
            case ResultKind.EXPIRED if result.session > reference.opened_count or reference.is_open(result.session):
                self.fail("outcomes", f"{who} tells {client} that session {result.session} has ended, but it is open")
            case _:
                pass

    def note_not_done(self, group: str, command_id: str) -> None:
        """Record that a client was told NOT_DONE for this command."""
        self._request_counts[group, command_id].not_done_count += 1
        if command_id in self.group(group).revisions:
            self._check_not_done(self.group(group), command_id)

    def check_entry(self, who: str, group: str, entry: Entry, *, answers_id: bool = False) -> None:
        """Check an entry that a node reports as part of the log. If that `answers_id`, it may be trimmed."""
        known = self.group(group).entries
        right = known[entry.revision - 1] if 0 < entry.revision <= len(known) else None
        if answers_id and right is not None and right != entry and entry.revision < self.group(group).first_revision:
            right = replace(right, value=trimmed_value(right.value))
        if right != entry:
            told = f"{who} tells {render(entry)} at revision {entry.revision} of {group}"
            self.fail("outcomes", f"{told}, expected {render(right)}")

    def _check_not_done(self, group: Group, command_id: str) -> None:
        claim = self._request_counts.get((group.name, command_id))
        if claim is not None and claim.not_done_count >= claim.request_count:
            self.fail("outcomes", f"all clients were told that {command_id} is not done, but {group.name} has it")


def place_of(error: BaseException) -> str:
    """Return the file and line that raised an error, to append to a violation's text."""
    frames = extract_tb(error.__traceback__)
    return f" ({Path(frames[-1].filename).name}, line {frames[-1].lineno})" if frames else ""
