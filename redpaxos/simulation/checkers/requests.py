"""Check the requests of clients: the log executes only what clients sent, and responses are correct.

These are the invariants "validity", "fencing" and "outcomes" of invariants.py.
"""

from collections.abc import Callable

from msgspec.structs import replace

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.groups import FOUNDING, LOG
from redpaxos.protocol.messages.keys import (
    KEY_VALUE,
    Deleted,
    Restore,
    Written,
    decode_command,
    result_decoder,
)
from redpaxos.protocol.messages.wire import Result, ResultKind
from redpaxos.protocol.values import ERASED, ERASED_IN_OUTCOME, Append, Entry, LogCommand
from redpaxos.replica.execution.sessions import raised_in
from redpaxos.simulation.checkers.appends import AppendChecker
from redpaxos.simulation.checkers.facts import Fail, Group, as_append
from redpaxos.simulation.checkers.leases import LeaseChecker
from redpaxos.simulation.checkers.pages import PageChecker
from redpaxos.simulation.checkers.reference_replica import (
    ExecutedOperation,
    Machines,
    raised_body,
)
from redpaxos.simulation.world.trace import render


class _RequestCounts:
    """Counts the requests for one command, and how many of them failed with NOT_DONE."""

    def __init__(self) -> None:
        self.request_count = 0
        self.not_done_count = 0


class RequestChecker:
    """Compares the executed commands and the nodes' responses with what the clients have sent."""

    def __init__(self, group: Callable[[str], Group], machines: Machines, leases: LeaseChecker, fail: Fail) -> None:
        """`group` returns the facts of the group with a given name."""
        self._group = group
        self._leases = leases
        self._fail = fail
        self.appends = AppendChecker(group(LOG), fail)
        self.pages = PageChecker(group(LOG), fail)
        # The commands that clients proposed, by group.
        self._proposed: dict[str, set[Append]] = {}
        self._request_counts: dict[tuple[str, str], _RequestCounts] = {}
        # The commands that clients sent to state machines. The empty one keeps a session alive.
        self._operations: set[tuple[str, bytes]] = {("", b"")}
        # Whether the replicas run the production key-value store, and the revision of its last write.
        self._has_revisions = machines.get(KEY_VALUE) is KeyValue
        self._last_revision = 0

    def check_executed(self, group: Group, commands: list[Append], operations: list[ExecutedOperation]) -> None:
        """Check that every newly executed command and operation was sent by a client, with the same conditions."""
        for command in commands:
            was_proposed = command in self._proposed.get(group.name, ())
            # The nodes themselves propose the cluster's id.
            if group.name != FOUNDING and not was_proposed:
                self._fail("validity", f"no client proposed {render(command)} in {group.name}")
            self._check_not_done(group, command.id)
        for operation in operations:
            if (operation.machine, operation.command) not in self._operations:
                self._fail("validity", f"no client sent {render(operation)}")
            if self._has_revisions and operation.machine == KEY_VALUE:
                self._check_fencing(operation)

    def _check_fencing(self, operation: ExecutedOperation) -> None:
        """Check that revisions rise, because clients use them as fencing tokens."""
        result = result_decoder.decode(operation.body)
        # All steps of a restore have one revision.
        if not isinstance(result, Written | Deleted) or isinstance(decode_command(operation.command), Restore):
            return
        # A delete that found no key gets no new revision.
        has_changed_store = isinstance(result, Written) or result.count > 0
        if has_changed_store:
            if result.revision <= self._last_revision:
                self._fail(
                    "fencing", f"{render(operation)} has revision {result.revision}, after {self._last_revision}"
                )
            self._last_revision = result.revision

    def note_command(self, group: str, command: LogCommand) -> None:
        """Record a command that a client is about to send."""
        self._proposed.setdefault(group, set()).add(as_append(command))
        if command.id:
            self._request_counts.setdefault((group, command.id), _RequestCounts()).request_count += 1

    def note_operation(self, machine: str, body: bytes) -> None:
        """Record an operation that a client is about to send to a state machine."""
        self._operations.add((machine, body))

    def check_result(self, who: str, client: str, result: Result) -> None:
        """Check the result of operations that a node sends to a client."""
        reference = self._group(LOG).reference
        # A command that raised was executed, so it is checked as done, with the error's type as its result.
        if (raised := raised_in(result)) is not None:
            result = replace(result, kind=ResultKind.DONE, bodies=(raised_body(raised.type_name),))
        match result.kind:
            case ResultKind.DONE:
                for number, body in enumerate(result.bodies, result.number):
                    done = reference.done.get((result.session, number))
                    if done is None or done.body != body:
                        description = (
                            f"{who} tells {client} {render(body)} for operation {number} of session {result.session}"
                        )
                        self._fail("outcomes", f"{description}, expected {render(done)}")
                if inconsistency := self._leases.check_alive(result):
                    self._fail("leases", f"{who} tells {client}: {inconsistency}")
            # In this result, `number` is the nonce of the client's request to open a session.
            case ResultKind.OPENED if result.session not in reference.opened.get((client, result.number), ()):
                self._fail(
                    "outcomes",
                    f"{who} tells {client} of session {result.session}, which was not opened for this client",
                )
            case ResultKind.ALIVE if inconsistency := self._leases.check_alive(result):
                self._fail("leases", f"{who} tells {client}: {inconsistency}")
            case ResultKind.EXPIRED if result.session > reference.opened_count or reference.is_open(result.session):
                self._fail("outcomes", f"{who} tells {client} that session {result.session} has ended, but it is open")
            case _:
                pass

    def note_not_done(self, group: str, command_id: str) -> None:
        """Record that a client received NOT_DONE for this command."""
        self._request_counts[group, command_id].not_done_count += 1
        if command_id in self._group(group).revisions:
            self._check_not_done(self._group(group), command_id)

    def check_entry(self, who: str, group: str, entry: Entry, *, answers_id: bool = False) -> None:
        """Check an entry that a node reports as part of the log.

        If `answers_id` is set, the entry is the response to a command. It may then be trimmed, and carry a digest
        instead of its value. An erased entry may carry a placeholder.
        """
        entry = self._group(group).unmasked(entry, ERASED_IN_OUTCOME if answers_id else ERASED)
        known = self._group(group).entries
        self._group(group).reported_end = max(self._group(group).reported_end, entry.revision + 1)
        expected = known[entry.revision - 1] if 0 < entry.revision <= len(known) else None
        is_trimmed = entry.revision < self._group(group).first_revision
        may_be_trimmed = answers_id and is_trimmed and expected != entry
        if may_be_trimmed and expected is not None and entry.value in self._group(group).trimmed_forms(expected):
            expected = replace(expected, value=entry.value)
        if expected != entry:
            description = f"{who} tells {render(entry)} at revision {entry.revision} of {group}"
            self._fail("outcomes", f"{description}, expected {render(expected)}")

    def _check_not_done(self, group: Group, command_id: str) -> None:
        """Report a violation if every request for an executed command failed with NOT_DONE."""
        counts = self._request_counts.get((group.name, command_id))
        if counts is not None and counts.not_done_count >= counts.request_count:
            self._fail("outcomes", f"all clients were told that {command_id} is not done, but {group.name} has it")
