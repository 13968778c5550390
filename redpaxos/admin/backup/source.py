"""Take a backup of a running cluster, or of one node without a quorum. A restore verifies itself in the same way."""

import heapq
import secrets
import time
from collections.abc import Iterator
from functools import partial
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import BinaryIO

from msgspec.structs import replace

from redpaxos.admin.backup.file import DecreeRecord, Header, Summary
from redpaxos.admin.backup.progress import Progress
from redpaxos.admin.backup.saving import KEEP_ADVICE, State, has_content, save
from redpaxos.admin.report import Report, read_reports
from redpaxos.client import Client, thread_of
from redpaxos.client.forgetting import list_decrees
from redpaxos.errors import ForgottenError, NotDoneError, RejectedError
from redpaxos.paxos.ballot import END_SLOT
from redpaxos.paxos.effects import ACCEPTORS
from redpaxos.paxos.messages.backups import BackupPage, LoadLog, ReadBackup, ReadDecrees
from redpaxos.paxos.messages.log import ReadSlots, SlotsPage
from redpaxos.paxos.releases import BACKUP_RELEASE

ATTEMPT_SECONDS = 1.0
_STATUS_SECONDS = 2.0


def ask(
    client: Client, node: str, request: ReadBackup | ReadDecrees | LoadLog, timeout: float, target: str = ""
) -> BackupPage:
    """Send a request to a node, or to `target`, until the node answers. A random number replaces the request's own.

    Raises NotDoneError if the node does not answer within `timeout` seconds.
    """
    thread = thread_of(client)
    # The answer repeats the number, so a random one tells it from the answers to other questions.
    numbered = replace(request, number=secrets.randbits(60))
    ask_node = partial(
        thread.engine.connection.ask, accept=lambda source, _: source == node, repeat_seconds=ATTEMPT_SECONDS
    )
    # The question runs on the client's thread. Its result is the sender with the answer, if one came in time.
    match thread.run(lambda: ask_node(target or node, numbered, thread.engine.loop.now + timeout)):
        case _, BackupPage() as page:
            return page
    raise NotDoneError(f"no answer from node {node} within {timeout} s: {thread.why_silent()} ({thread.where})")


class Source(State):
    """The state of the running node that has executed the most."""

    def __init__(self, client: Client, timeout: float, *, needs_quorum: bool = True) -> None:
        self._client = client
        self._timeout = timeout
        report = self._choose_node()
        # Without a quorum, the votes of the node's acceptor add decrees. One that is not admitted has cast none.
        self._has_acceptor = "acceptor" in report.actors and not report.awaits_admission
        end_slot = self._confirmed_end(report.node)
        if end_slot is None and needs_quorum:
            advice = f"redpaxos status shows which nodes do not ({thread_of(client).where})"
            raise NotDoneError(f"no quorum answered within {timeout} s: {advice}")
        super().__init__(report.node, client.cluster_id, has_quorum=end_slot is not None)
        # Learned slots are not synced, so a node that has restarted since the confirmation may have lost some.
        if end_slot is not None and self.moment.slot < end_slot:
            raise NotDoneError(f"node {self.node} has restarted, and lacks slot {end_slot - 1}: try again")

    def _ask(self, request: ReadBackup) -> BackupPage:
        return ask(self._client, self.node, request, self._timeout)

    def _decrees(self) -> Iterator[DecreeRecord]:
        """Yield all decrees that a quorum knows of, or else those of this node."""
        return self._decided() if self.has_quorum else self._surviving()

    def _choose_node(self) -> Report:
        """Return the report of the node that has executed the most. Nodes with the cluster's id come first."""
        deadline = time.monotonic() + self._timeout
        while True:
            reports = read_reports(self._client.status(timeout=min(self._timeout, _STATUS_SECONDS)))
            replicas = [report for report in reports if report.has_state]
            # Release 1 cannot answer a request for a backup.
            if able := [report for report in replicas if report.release >= BACKUP_RELEASE]:
                return max(
                    able, key=lambda report: (report.cluster_id == self._client.cluster_id, report.slots, report.leads)
                )
            if replicas:
                raise RejectedError("redpaxos 0.1 does not support backups: upgrade the nodes first")
            if time.monotonic() >= deadline:
                thread = thread_of(self._client)
                why = f"{thread.why_silent()} ({thread.where})"
                raise NotDoneError(f"no node that has the data answered within {self._timeout} s: {why}")

    def _confirmed_end(self, node: str) -> int | None:
        """Return the node's next slot once a quorum confirms that it has every write that is done; else None."""
        thread = thread_of(self._client)
        page = thread.run(thread.engine.reads.confirmed_page, ReadSlots(0, END_SLOT), node, self._timeout)
        return page.end_slot if isinstance(page, SlotsPage) else None

    def _decided(self) -> Iterator[DecreeRecord]:
        """Yield the decrees that a quorum lists.

        The node has learned nearly all of them. So its sorted list is read alongside, which saves asking for each.
        """
        find = partial(self._client.decision, timeout=self._timeout)
        learned = self._stored(self.node)
        known = next(learned, None)
        # Release 1 is asked for, so that a backup does not have to wait for the cluster's turn to a later one.
        listed = list_decrees(thread_of(self._client), prefix="", find=find, timeout=self._timeout, release=1)
        for name, is_forgotten in listed:
            while known is not None and known.name < name:
                known = next(learned, None)
            if is_forgotten:
                yield DecreeRecord(name, id="", json=None)
            elif known is not None and known.name == name:
                yield known
            else:
                yield self._asked_for(name)

    def _asked_for(self, name: str) -> DecreeRecord:
        """Ask the cluster for a decree that the node has not learned. A forgotten one has no JSON."""
        try:
            decision = self._client.decision(name, timeout=self._timeout)
        except ForgottenError:
            return DecreeRecord(name, id="", json=None)
        return DecreeRecord(name, decision.id, decision.json.decode())

    def _surviving(self) -> Iterator[DecreeRecord]:
        """Yield the decrees of this node alone, for a backup without a quorum.

        For each name, yield that it is forgotten, or else the learned value, or else the vote, which may be chosen.
        """
        name = attrgetter("name")
        both = heapq.merge(self._stored(self.node), self._stored(ACCEPTORS) if self._has_acceptor else (), key=name)
        for _, found in groupby(both, name):
            # False sorts first, so a forgotten decree wins over a learned one, and that over a vote.
            yield min(found, key=lambda decree: (decree.json is not None, decree.is_unconfirmed))

    def _stored(self, target: str) -> Iterator[DecreeRecord]:
        """Yield the decrees of the node's learner or, with the target ACCEPTORS, of its acceptor."""
        after: str | None = ""
        while after is not None:
            page = ask(self._client, self.node, ReadDecrees(number=0, after=after), self._timeout, target)
            # A page names the decree after which the next one begins, and the last page names none.
            after = page.after or None
            for decree in page.decrees:
                if decree.command is None:
                    yield DecreeRecord(decree.name, id="", json=None)  # The decree is forgotten.
                else:
                    value = decree.command.value.decode()
                    yield DecreeRecord(decree.name, decree.command.id, value, is_unconfirmed=target == ACCEPTORS)


def take_backup(
    client: Client,
    cluster: str,
    path: Path | BinaryIO,
    *,
    needs_quorum: bool = False,
    force: bool = False,
    allow_missing_machines: bool = False,
    timeout: float = 10.0,
    progress: Progress | None = None,
) -> tuple[Header, Summary]:
    """Write a backup of a running cluster to a file or a stream, and return what it has.

    Raises NotDoneError if a step takes over `timeout` seconds, and RejectedError if the file is of another history or
    later, unless `force` is set. Also raises RejectedError if a state machine cannot be saved, unless
    `allow_missing_machines` is set. After any of these, the file is as before.
    """
    source = Source(client, timeout, needs_quorum=needs_quorum)
    # Without a quorum this node may lack acknowledged writes, so its state replaces no existing file unasked.
    if not source.has_quorum and not force and isinstance(path, Path) and has_content(path):
        raise NotDoneError(f"no quorum answered, and {path} may have more than node {source.node}: {KEEP_ADVICE}")
    return save(source, cluster, path, force=force, allow_missing_machines=allow_missing_machines, progress=progress)
