"""Carry out `redpaxos member add`, `remove` and `replace`: check the whole command, then make one change after the other."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeVar

from redpaxos.admin.members.changes import Reports, announce, join, remove, reported_members, voters
from redpaxos.admin.members.waiting import waiting_stores
from redpaxos.admin.report import read_reports
from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.membership import Membership

Found = TypeVar("Found")

_PAUSE_SECONDS = 0.1
_STATUS_SECONDS = 0.5
_TELL_SECONDS = 1.0


class MemberCommand:
    """One command of an operator. Repeating it does what is left."""

    def __init__(
        self,
        client: Client,
        timeout: float,
        *,
        insists: bool = False,
        tell: Callable[[str], None] = lambda reason: None,
    ) -> None:
        """`tell` gets each reason for which the command waits for more than a moment, once."""
        self._tell = tell
        self._client = client
        self._deadline = time.monotonic() + timeout
        self._insists = insists
        # Whether a change was decided, or may have been.
        self._has_begun = False
        # The last reports of the nodes.
        self.reports: Reports = []

    def add(self, names: Sequence[str]) -> Membership:
        """Make these waiting nodes members."""
        members = self._members()
        for name, stores in waiting_stores(self._client).items():
            if name in names and name in members.members and members.store_of(name) not in stores:
                raise RejectedError(f"{name} is a member, and waits on a new disk: use member replace {name}")
        new = [name for name in dict.fromkeys(names) if name not in members.members]
        self._check_count(members, len(members.members) + len(new), "add one more")
        for name, store_id in [(name, self._retry(partial(self._store_of, name))) for name in new]:
            members = self._step(partial(join, self._client, name, store_id))
        return members

    def replace(self, lost: str, name: str) -> Membership:
        """Let a waiting node take the place of a member that is gone."""
        members = self._members()
        if lost in members.former and lost not in members.members and name in members.members:
            return members
        is_running = any(report.node == name for report in self.reports)
        if name == lost and name in members.returned and is_running and name not in waiting_stores(self._client):
            return members
        _refuse_impossible(partial(members.joined, name, "", 0, lost=lost))
        if lost in voters(self.reports):
            raise RejectedError(f"{lost} is running: only a node that is gone for good can be replaced")
        return self._step(partial(join, self._client, name, self._retry(partial(self._store_of, name)), lost=lost))

    def remove(self, names: Sequence[str]) -> Membership:
        """Remove these members, the silent ones first."""
        members = left = self._members()
        leaving = [name for name in dict.fromkeys(names) if name in members.members or name not in members.former]
        for name in leaving:
            left = _refuse_impossible(partial(left.without, name, 0))
        self._check_count(members, len(left.members), "remove one more, or replace a lost member")
        for name in sorted(leaving, key=voters(self.reports).__contains__):
            members = self._step(partial(remove, self._client, name, then=leaving))
        return members

    def _members(self) -> Membership:
        self.reports = read_reports(self._client.status(timeout=_STATUS_SECONDS) or self._client.status())
        return reported_members(self.reports)

    def _check_count(self, members: Membership, count: int, advice: str) -> None:
        if count % 2 == 0 and count != len(members.members) and not self._insists:
            reason = f"{count} members are no safer than {count - 1}, since both survive the loss of {count // 2 - 1}"
            raise RejectedError(f"this would leave {count} members, and {reason}: {advice}, or insist with --force")

    def _store_of(self, name: str) -> str:
        stores = waiting_stores(self._client).get(name, ())
        if not stores:
            raise NotDoneError(f"no node {name} waits: start it on an empty directory, with --waits")
        if len(stores) > 1:
            raise RejectedError(f"{len(stores)} nodes wait under the name {name}: stop all but one")
        return next(iter(stores))

    def _step(self, change: Callable[..., Membership]) -> Membership:
        """Have one change decided, and give the nodes time to take it in."""
        members = self._retry(lambda: change(timeout=max(_STATUS_SECONDS, self._deadline - time.monotonic())))
        self._has_begun = True
        newcomers = {name for name, _ in members.newcomers[-1:] if not members.has_shrunk}
        expected = (voters(self.reports) & {*members.members}) | newcomers
        with suppress(OutcomeUnknownError):
            self._retry(partial(self._require_settled, members, expected), tells=False)
        return members

    def _require_settled(self, members: Membership, expected: set[str]) -> None:
        """Raise NotDoneError unless the expected nodes, and all members that answer, count these members, vote and have a leader."""
        announce(self._client, members)
        # A node that waits looks for the decision when it is asked.
        waiting_stores(self._client, _PAUSE_SECONDS)
        self._members()
        present = [report for report in self.reports if report.node in members.members]
        is_counted = all(report.membership.number >= members.number for report in present)
        is_busy = any(report.refreshing or report.awaits_admission for report in present)
        if not is_counted or is_busy or expected - voters(present):
            raise NotDoneError("not all nodes have applied the change yet")
        if not any(report.leads and report.membership.number >= members.number for report in self.reports):
            raise NotDoneError("no node leads yet")

    def _retry(self, attempt: Callable[[], Found], *, tells: bool = True) -> Found:
        """Repeat an attempt until the time is over. Nodes restart after each change, and a new one may still be starting."""
        tell_at, told = time.monotonic() + _TELL_SECONDS, set()
        while True:
            try:
                return attempt()
            except RejectedError as error:
                if self._has_begun:
                    raise OutcomeUnknownError(f"{error}; it may be partly done: see member list", "") from error
                raise
            except (NotDoneError, OutcomeUnknownError) as error:
                self._has_begun |= isinstance(error, OutcomeUnknownError)
                if time.monotonic() < self._deadline:
                    if tells and time.monotonic() > tell_at and str(error) not in told:
                        told.add(str(error))
                        self._tell(str(error))
                    time.sleep(_PAUSE_SECONDS)
                elif self._has_begun:
                    raise OutcomeUnknownError(
                        f"{error}; it may be partly done: see member list, and repeat the command", ""
                    ) from error
                else:
                    raise


def _refuse_impossible(change: Callable[[], Membership]) -> Membership:
    try:
        return change()
    except ConfigurationError as error:
        raise RejectedError(str(error)) from error
