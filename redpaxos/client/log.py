"""Propose values, decide decrees and read the log, as a client of a cluster.

A client has its own name on the transport. It finds a proposer and sends it a command, with an id that makes the command execute only
once. It repeats the command until an answer comes or the time is over. It raises NotDoneError only if no attempt can still take effect.
"""

import json
import secrets
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from redpaxos.client.base import BaseClient
from redpaxos.decisions import Decision
from redpaxos.errors import CLOSED, ForgottenError, IdUsedError, NotDoneError, OutcomeUnknownError
from redpaxos.paxos.client.request import ClientRequest
from redpaxos.paxos.effects import EVERYONE
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.json_channels import check_decree
from redpaxos.paxos.messages.wire import AskReport, Report
from redpaxos.paxos.values import Command, Entry
from redpaxos.rpc.arguments import checked, checked_id, to_json
from redpaxos.rpc.connection import REPORTS
from redpaxos.rpc.forgetting import forget_decrees, list_decrees, trim_log
from redpaxos.rpc.futures import CLIENT_TIMEOUT, checked_seconds
from redpaxos.rpc.leadership import Leadership
from redpaxos.rpc.log_entries import LoggedSlot
from redpaxos.rpc.outcomes import conclude, to_decision
from redpaxos.transport.base import TransportError

_UNKNOWN_COUNT = 10_000
_STATUS_SECONDS = 3.0


class LogClient(BaseClient):
    """The calls of a client that need no session."""

    # ---- proposing, deciding and reading the log ---------------------------------------------------------------------------------

    def propose(self, value: Any, *, id: str | None = None, timeout: float = CLIENT_TIMEOUT) -> Decision:
        """Append a JSON value to the log, and return its entry. With an `id`, it is appended only once, however often it is proposed.

        Raises

        - IdUsedError if the log has another value under this id,
        - RejectedError if the value or the id is invalid,
        - NotDoneError if the value was not appended, and OutcomeUnknownError if it may have been, both within `timeout` seconds.
        """
        request_id = checked_id(id)
        decision = self.carry_out(LOG, request_id, Command(request_id, to_json(value)), timeout)
        if not decision.mine:
            raise IdUsedError(f"id {request_id!r} was used before, for another value: the log has that, and nothing was appended", decision)
        return decision

    def decide(self, name: str, value: Any, *, id: str | None = None, timeout: float = CLIENT_TIMEOUT) -> Decision:
        """Propose a JSON value for a decree, and return the value that was chosen.

        A decree is a name that gets one value, once and for all. So every caller gets the same value, and `mine` says whether it is this
        one's. Raises RejectedError, NotDoneError or OutcomeUnknownError, as propose() does.
        """
        request_id = checked_id(id)
        command = Command(request_id, to_json(value))
        return self.carry_out(checked(check_decree, name), request_id, command, timeout)

    def decision(self, name: str, *, timeout: float = CLIENT_TIMEOUT) -> Decision:
        """Ask a quorum for the value of a decree, and return it.

        Raises UndecidedError if the decree has no value yet, RejectedError if the name is invalid, and NotDoneError if there is no answer
        within `timeout` seconds.
        """
        timeout = self._connection.seconds(timeout)
        request_id = secrets.token_hex(16)
        try:
            return self.carry_out(checked(check_decree, name), request_id, None, timeout)
        except OutcomeUnknownError as error:
            if self._ended.is_set():
                raise NotDoneError(CLOSED) from error
            raise NotDoneError(
                f"no answer about decree {name!r} within {timeout} s: {self._connection.why_silent('is a quorum running')}"
            ) from error

    def log(self, from_revision: int = 1, *, follow: bool = False, node: str = "", timeout: float = CLIENT_TIMEOUT) -> Iterator[Decision]:
        """Yield the log from a revision on, in order, with nothing missing and nothing twice.

        - With `follow`, it waits for further entries, for ever.
        - With `node`, it reads from this node, which may lag behind. Otherwise it reads from any node that has every revision which this
          client knows of.

        Raises TrimmedError if the log begins later, RejectedError if the revision is below 1, and NotDoneError if for `timeout` seconds no
        node answers, or the one that answers lags behind.
        """
        for entry in self.entries(from_revision, follow=follow, node=node, timeout=timeout):
            yield to_decision(entry, mine=False)

    def entries(self, from_revision: int = 1, *, follow: bool = False, node: str = "", timeout: float = CLIENT_TIMEOUT) -> Iterator[Entry]:
        """Yield the log as log() does, but each value as the JSON text that was proposed."""
        # A generator of its own keeps a reference to the client, which would otherwise be closed during the reading.
        yield from self._log_reader.entries(from_revision, follow=follow, node=node, timeout=self._connection.seconds(timeout))

    def slots(self, from_slot: int = 0, *, follow: bool = False, node: str = "", timeout: float = CLIENT_TIMEOUT) -> Iterator[LoggedSlot]:
        """Yield every slot that is still kept, from a slot on: the log, and recent operations on the key-value store and other machines.

        With `node` it reads from this node, otherwise from any. With `follow` it waits for further slots, for ever. Raises RejectedError if
        the slot is below 0, and NotDoneError if no node answers for `timeout` seconds.
        """
        yield from self._log_reader.slots(from_slot, follow=follow, node=node, timeout=self._connection.seconds(timeout))

    def end_slot(self, *, node: str = "", timeout: float = CLIENT_TIMEOUT) -> int:
        """Return the first slot that `node`, or any node, has not executed yet. Raises NotDoneError as slots() does."""
        return self._log_reader.end_slot(node=node, timeout=self._connection.seconds(timeout))

    def learned(self, name: str, *, timeout: float = 0.0) -> Decision | None:
        """Return the value of a decree as one learner knows it, or None if it learns none within `timeout` seconds.

        This asks no quorum, so a decree with a value may give None. Raises NotDoneError if no node answers.
        """
        entry = self._log_reader.learned(checked(check_decree, name), timeout)
        return to_decision(entry, mine=False) if entry is not None else None

    def end_revision(self, *, node: str = "", timeout: float = CLIENT_TIMEOUT) -> int:
        """Return the revision of the next entry to come, as `node`, or any node, knows it. Raises NotDoneError as log() does."""
        return self._log_reader.end_revision(node=node, timeout=self._connection.seconds(timeout))

    def transfer_lead(self, node: str, *, timeout: float = CLIENT_TIMEOUT) -> None:
        """Make a node the leader of the log, and return once it leads.

        Raises RejectedError if it can never lead, NotDoneError if it does not and the present leader goes on, and OutcomeUnknownError if it
        may lead yet.
        """
        timeout = self._connection.seconds(timeout)
        Leadership(self._connection, self._attempts).transfer(node, timeout)

    def status(self, *, timeout: float = 1.0) -> list[dict[str, Any]]:
        """Return the reports of all actors of the cluster that answer within `timeout` seconds, ordered by node.

        Raises NotDoneError if there is no connection to Redis.
        """
        reports: dict[tuple[str, str], dict[str, Any]] = {}
        for report in self.reports(timeout=timeout):
            reports[report["node"], report["kind"]] = report
            if _is_complete(reports):
                break
        return [reports[key] for key in sorted(reports)]

    def reports(self, *, node: str = "", timeout: float = 1.0) -> Iterator[dict[str, Any]]:
        """Yield the reports of the actors of `node`, or of all nodes, as they arrive within `timeout` seconds.

        Raises NotDoneError if there is no connection to Redis.
        """
        deadline = time.monotonic() + checked_seconds("timeout", timeout)
        with self._connection.listening(REPORTS) as answers:
            try:
                self._connection.send(node or EVERYONE, LOG, AskReport())
            except TransportError as error:
                raise NotDoneError(f"cannot ask the nodes: {error}") from error
            for _, message in answers.until(deadline):
                if isinstance(message, Report):
                    yield json.loads(message.json)

    # ---- letting go --------------------------------------------------------------------------------------------------------------

    def first_revision(self, *, node: str = "", timeout: float = CLIENT_TIMEOUT) -> int:
        """Return the revision at which the log begins: 1 unless it is trimmed. Raises NotDoneError as log() does."""
        return self._log_reader.first_revision(node=node, timeout=self._connection.seconds(timeout))

    def trim(self, before: int, *, timeout: float = CLIENT_TIMEOUT) -> int:
        """Forget the values of the entries below a revision, on every node and for good. Return where the log begins.

        Their ids stay used for as long as the setting `kept_id_days` says. Raises RejectedError if the log has not come so far.
        """
        first = self._log_reader.trimmed_end = trim_log(self._connection, before, self._connection.seconds(timeout))
        return first

    def begin_log_at(self, revision: int, *, timeout: float = CLIENT_TIMEOUT) -> None:
        """Let a log that has no entry yet begin at this revision, as a restore does. Raises RejectedError if it has one."""
        self._log_reader.trimmed_end = trim_log(self._connection, revision, self._connection.seconds(timeout), is_beginning=True)

    def decrees(self, prefix: str = "", *, forgotten: bool = False, timeout: float = CLIENT_TIMEOUT) -> Iterator[str]:
        """Yield the names of the decrees that have a value, or of the `forgotten` ones, in order. A quorum answers for each page."""
        timeout = self._connection.seconds(timeout)
        if prefix != "":
            checked(check_decree, prefix)
        listed = list_decrees(self._connection, prefix, partial(self.decision, timeout=timeout), timeout)
        yield from (name for name, is_forgotten in listed if is_forgotten == forgotten)

    def forget(self, name: str, *, prefix: bool = False, timeout: float = CLIENT_TIMEOUT) -> int:
        """Forget the value of a decree for good or, with `prefix`, of all whose names begin so. Return how many still had their value.

        Their names are never decided again, and raise ForgottenError. This raises UndecidedError if the decree has no value, NotDoneError
        unless every member is up, and OutcomeUnknownError if some nodes may still have a value: then call it again.
        """
        timeout = self._connection.seconds(timeout)
        found = {name: True}
        checked(check_decree, name)
        if prefix:
            found = dict(list_decrees(self._connection, name, partial(self.decision, timeout=timeout), timeout))
        else:
            with suppress(ForgottenError):
                self.decision(name, timeout=timeout)
                found[name] = False
        forget_decrees(self._connection, list(found), self.status(timeout=min(timeout, _STATUS_SECONDS)), timeout)
        return len(found) - sum(found.values())

    # ---- requests ----------------------------------------------------------------------------------------------------------------

    def carry_out(self, group: str, request_id: str, command: Command | None, timeout: float) -> Decision:
        """Have a command chosen in a group. Without a command, return what was chosen. Callers check the arguments."""
        timeout = self._connection.seconds(timeout)
        deadline = time.monotonic() + timeout
        request = ClientRequest(group, request_id, command, self._attempts, only_node=self._node)
        first = self._leader_cache.first(group)
        try:
            self._runner.run(request, first, deadline)
        except BaseException:
            # The task was cancelled, or a signal handler raised. A later request with the same id has to know.
            if request.open_attempts:
                self._note_unknown(request)
            raise
        answered = request.proposer if request.outcome is not None else None
        self._leader_cache.settle(group, first, answered)
        decision = self._conclude(request, timeout)
        if group == LOG:
            self._log_reader.note_told(decision.revision)
        return decision

    def _note_unknown(self, request: ClientRequest) -> None:
        """Note that this request may have been carried out, or may be later."""
        with self._lock:
            self._unknown_outcomes[request.group, request.id] = None
            if len(self._unknown_outcomes) > _UNKNOWN_COUNT:
                del self._unknown_outcomes[next(iter(self._unknown_outcomes))]

    def _conclude(self, request: ClientRequest, timeout: float) -> Decision:
        """Return the request's decision, or raise its error. Earlier requests with the same id also count."""
        key = (request.group, request.id)
        try:
            decision = conclude(
                request, timeout, closed=self._ended.is_set(), why=self._connection.why_silent("are a node and Redis in reach")
            )
        except OutcomeUnknownError:
            self._note_unknown(request)
            raise
        except NotDoneError as error:
            if key in self._unknown_outcomes:
                raise OutcomeUnknownError(f"{error}; but an earlier request with id {request.id} may have succeeded", request.id) from error
            raise
        with self._lock:
            self._unknown_outcomes.pop(key, None)
        return decision


def _is_complete(reports: dict[tuple[str, str], dict[str, Any]]) -> bool:
    """Return whether every member's acceptor has reported, and every actor of each node that answered."""
    members = {member for report in reports.values() for member in report["members"]}
    due = {(member, "acceptor") for member in members} | {
        (report["node"], kind) for report in reports.values() for kind in report["actors"]
    }
    return bool(due) and due <= set(reports)
