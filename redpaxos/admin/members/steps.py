"""Execute `redpaxos member add`, `remove` and `replace`: validate the whole command, then make each change.

A node is *waiting* if it was started on an empty directory with `--waits` and is not yet a member. A node's *store* is
its acceptor's database. The new membership records the id of that store.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from redpaxos.admin.members.changes import Reports, announce, join, remove, reported_members, voters
from redpaxos.admin.members.waiting import waiting_stores
from redpaxos.admin.report import read_reports
from redpaxos.client import Client, thread_of
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.members import Membership

_PAUSE_SECONDS = 0.1
_STATUS_SECONDS = 0.5
# How long the command waits before it reports the reason to the operator.
_NOTIFY_SECONDS = 1.0


class MemberCommand:
    """An operator's membership command. Repeating it completes the remaining changes."""

    def __init__(
        self,
        client: Client,
        timeout: float,
        *,
        force: bool = False,
        on_delay: Callable[[str], None] = lambda reason: None,
    ) -> None:
        """Create a command that has `timeout` seconds for all its changes.

        With `force`, an even number of members is allowed. `on_delay` is called once for each reason that delays the
        command noticeably. By default it does nothing.
        """
        self._on_delay = on_delay
        self._client = client
        self._deadline = time.monotonic() + timeout
        self._force = force
        # Whether a change was decided, or may have been.
        self._has_begun = False
        # The nodes' latest reports.
        self.reports: Reports = []

    def add(self, names: Sequence[str]) -> Membership:
        """Make these waiting nodes members."""
        members = self._members()
        # Existing members are skipped below, as an earlier run may have added them. That must not hide a new disk.
        for name, stores in waiting_stores(self._client).items():
            is_member_to_add = name in names and name in members.members
            if is_member_to_add and members.store_of(name) not in stores:
                raise RejectedError(f"{name} is a member, and is waiting on an empty disk: use member replace {name}")
        new = [name for name in dict.fromkeys(names) if name not in members.members]
        self._check_count(members, len(members.members) + len(new), "add one more")
        # Find every node before the first change, so that a missing node does not leave the command half done.
        store_ids = {name: self._retry(partial(self._store_of, name)) for name in new}
        for name, store_id in store_ids.items():
            members = self._step(partial(join, self._client, name, store_id))
        return members

    def replace(self, lost: str, name: str) -> Membership:
        """Replace a lost member with a waiting node."""
        members = self._members()
        if self._is_replaced(members, lost, name):
            return members
        # Only the names are checked here, so the store and the number of the change do not matter.
        _validate_change(partial(members.joined, name, store_id="", number=0, lost=lost))
        is_hung = any(report.node == lost and report.is_hung for report in self.reports)
        if is_hung or lost in voters(self.reports):
            raise RejectedError(f"{lost} is running: only a permanently lost node can be replaced")
        store_id = self._retry(partial(self._store_of, name))
        return self._step(partial(join, self._client, name, store_id, lost=lost))

    def remove(self, names: Sequence[str]) -> Membership:
        """Remove these members. Unresponsive ones go first, so that a quorum can still vote after each removal."""
        members = self._members()
        # Validate all removals first, so that an impossible one is rejected before any is made.
        left = members
        # Skip members that an earlier run removed. A name that was never a member is kept, and rejected below.
        leaving = [name for name in dict.fromkeys(names) if name in members.members or name not in members.former]
        for name in leaving:
            left = _validate_change(partial(left.without, name, number=0))
        self._check_count(members, len(left.members), "remove one more, or replace a lost member")
        voting = voters(self.reports)
        for name in sorted(leaving, key=lambda name: name in voting):
            members = self._step(partial(remove, self._client, name, then=leaving))
        return members

    def _is_replaced(self, members: Membership, lost: str, name: str) -> bool:
        """Return whether an earlier run of the command has already replaced the member `lost` with the node `name`."""
        if name != lost:
            has_left = lost in members.former and lost not in members.members
            return has_left and name in members.members
        # The name is the same before and after, so it proves nothing. The replacement counts as done if the member has
        # rejoined on a new disk before, is running now, and no other node is waiting under its name.
        is_running = any(report.node == name for report in self.reports)
        has_returned = is_running and name in members.returned
        return has_returned and name not in waiting_stores(self._client)

    def _members(self) -> Membership:
        """Fetch new status reports, and return the latest membership in them."""
        # If no node responds quickly, as during a restart, retry with the default timeout.
        self.reports = read_reports(self._client.status(timeout=_STATUS_SECONDS) or self._client.status())
        return reported_members(self.reports, thread_of(self._client).where)

    def _check_count(self, members: Membership, count: int, advice: str) -> None:
        """Raise RejectedError if the number of members would change to an even `count`, unless `force` is set."""
        becomes_even = count % 2 == 0 and count != len(members.members)
        if becomes_even and not self._force:
            reason = f"{count} members are no safer than {count - 1}, since both survive the loss of {count // 2 - 1}"
            raise RejectedError(f"this would leave {count} members, and {reason}: {advice}, or override with --force")

    def _store_of(self, name: str) -> str:
        """Return the store id of the waiting node `name`."""
        stores = waiting_stores(self._client).get(name, ())
        if not stores:
            raise NotDoneError(f"no node {name} is waiting to join: start it on an empty directory, with --waits")
        if len(stores) > 1:
            raise RejectedError(f"{len(stores)} nodes are waiting under the name {name}: stop all but one")
        return next(iter(stores))

    def _step(self, change: Callable[..., Membership]) -> Membership:
        """Commit one change, and give the nodes time to apply it."""
        members = self._retry(lambda: change(timeout=max(_STATUS_SECONDS, self._deadline - time.monotonic())))
        self._has_begun = True
        # Unless the change was a removal, the last newcomer is the node that it added.
        newcomers = set() if members.has_shrunk else {name for name, _ in members.newcomers[-1:]}
        expected = (voters(self.reports) & {*members.members}) | newcomers
        # The change is committed, so a timeout while the nodes apply it is not a failure.
        with suppress(OutcomeUnknownError):
            self._retry(partial(self._require_settled, members, expected), notifies=False)
        return members

    def _require_settled(self, members: Membership, expected: set[str]) -> None:
        """Raise NotDoneError unless the change has taken effect.

        It has taken effect when all responding members have this membership, the `expected` nodes vote, and there is a
        leader.
        """
        # This lets a proposer that missed the decision learn it.
        announce(self._client, members)
        # The result is unused: the request prompts a waiting node to check whether it has become a member.
        waiting_stores(self._client, _PAUSE_SECONDS)
        self._members()  # Refreshes `self.reports`.
        present = [report for report in self.reports if report.node in members.members]
        is_counted = all(report.membership.number >= members.number for report in present)
        is_busy = any(report.refreshing or report.awaits_admission for report in present)
        have_applied = is_counted and not is_busy
        if not have_applied or expected - voters(present):
            raise NotDoneError("not all nodes have applied the change yet")
        if not any(report.leads and report.membership.number >= members.number for report in self.reports):
            raise NotDoneError("there is no leader yet")

    def _retry[Found](self, attempt: Callable[[], Found], *, notifies: bool = True) -> Found:
        """Retry `attempt` until it succeeds or the command's deadline passes.

        Attempts fail for a while, because nodes restart after each change, and a new node may still be starting. Once a
        change may have been made, every failure becomes OutcomeUnknownError. With `notifies`, the reason for each delay
        is reported to the operator.
        """
        notify_at = time.monotonic() + _NOTIFY_SECONDS
        notified: set[str] = set()
        while True:
            try:
                return attempt()
            except RejectedError as error:
                if self._has_begun:
                    raise OutcomeUnknownError(
                        f"{error}; it may be partly done: see member list", request_id=""
                    ) from error
                raise
            except (NotDoneError, OutcomeUnknownError) as error:
                if isinstance(error, OutcomeUnknownError):
                    self._has_begun = True
                if time.monotonic() >= self._deadline:
                    if self._has_begun:
                        advice = "see member list, and repeat the command"
                        raise OutcomeUnknownError(f"{error}; it may be partly done: {advice}", request_id="") from error
                    raise
                should_notify = notifies and time.monotonic() > notify_at
                if should_notify and str(error) not in notified:
                    notified.add(str(error))
                    self._on_delay(str(error))
                time.sleep(_PAUSE_SECONDS)


def _validate_change(change: Callable[[], Membership]) -> Membership:
    """Compute a change without proposing it, and return the result. Raises RejectedError if it is impossible."""
    try:
        return change()
    except ConfigurationError as error:
        raise RejectedError(str(error)) from error
