"""Have the members decide one change: a node joins, replaces a member, or is removed.

Each change is a decree of its own (paxos/members.py). The checks here keep the cluster available, also after the
loss of a disk. That no two values are chosen does not depend on them (paxos/membership/).

Each membership has a *number*: 0 for the first members, and one more with each decree.
"""

import secrets
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from redpaxos.admin.report import Report, read_reports
from redpaxos.client import Client, thread_of
from redpaxos.errors import CHECK_NAME_AND_SECRET, NotDoneError, RejectedError, UndecidedError
from redpaxos.paxos.effects import PROPOSERS
from redpaxos.paxos.errors import NEW_CLUSTER_ADVICE, ConfigurationError
from redpaxos.paxos.groups import members_group
from redpaxos.paxos.members import Membership, encode_members, successor
from redpaxos.paxos.messages.wire import FindLeader, LeaderInfo, Query
from redpaxos.paxos.values import Command

Reports = list[Report]

# How long announce() collects the answers of proposers.
_ANSWER_SECONDS = 0.2


def join(client: Client, name: str, store_id: str, *, lost: str = "", timeout: float = 10.0) -> Membership:
    """Make the node `name`, whose acceptor has this store, a member, and return the new membership.

    With `lost`, the node replaces that member. A repeated call changes nothing. Raises RejectedError if the change is
    not allowed, and NotDoneError or OutcomeUnknownError as Client.decide() does.
    """

    def propose(members: Membership, reports: Reports) -> Membership:
        """Return the members after the change, or raise if the cluster could not go on with them."""
        wanted = members.joined(name, store_id, members.number + 1, lost=lost)
        if any(report.node == lost and "acceptor" in report.answers for report in reports):
            raise RejectedError(f"{lost} is running: only a permanently lost node can be replaced")
        missing = sorted({*wanted.members} - {name} - voters(reports))
        # A new member first reads the votes of `transfer_count` others. Without them, new members would wait for each
        # other.
        other_count = len(wanted.members) - 1
        if other_count - len(missing) < wanted.transfer_count:
            raise NotDoneError(f"one of {', '.join(missing)} must run and vote first: new members join one at a time")
        _require_release(client, wanted, f"reusing the member name {name}", {lost}, timeout)
        return wanted

    def is_done(members: Membership) -> bool:
        return members.store_of(name) == store_id

    return _change(client, is_done, propose, timeout)


def remove(client: Client, name: str, *, then: Iterable[str] = (), timeout: float = 10.0) -> Membership:
    """Remove the member `name`, and return the new membership.

    `then` names the members that will be removed next. Raises as join() does.
    """

    def propose(members: Membership, reports: Reports) -> Membership:
        """Return the members after the removal, or raise if the cluster could not go on with them."""
        wanted = members.without(name, members.number + 1)
        voting = voters(reports) & {*wanted.members}
        if not wanted.quorum.accepted(voting):
            count = (
                f"{len(voting)} of the members {wanted.shown} would vote, but {wanted.quorum.accept_count} are needed"
            )
            raise NotDoneError(f"without {name}, {count}: start {', '.join(sorted({*wanted.members} - voting))} first")
        others = [report for report in reports if report.node != name]
        if not any("proposer" in report.answers and report.has_state for report in others):
            raise NotDoneError(f"without {name}, no node could lead: start another one with the proposer role first")
        require_replicas(members, {name, *then}, reports)
        _require_release(client, wanted, "removing a member", {name, *then}, timeout)
        return wanted

    def is_done(members: Membership) -> bool:
        return name in members.former and name not in members.members  # A former member's name may have returned.

    return _change(client, is_done, propose, timeout)


def require_replicas(members: Membership, leaving: set[str], reports: Reports) -> None:
    """Raise RejectedError if too few of the members that stay could keep the truncated part of the log.

    After a removal the members copy each other's votes, and each then truncates as far as any other has. From then on
    only the snapshots of replicas have the truncated slots, and a member that is only an acceptor has no snapshot.
    """
    replicas = {report.node for report in reports if report.has_state} & {*members.members}
    staying = {*members.members} - leaving
    only_acceptors = {report.node for report in reports if report.actors == ("acceptor",)} & staying
    # Nothing is at risk if all that stay have replicas, or if no member has one: then no log is truncated.
    if not only_acceptors or not replicas:
        return
    # The cluster has to survive the loss of any minority of its disks. So it needs one replica more than the largest
    # minority has members, which is half of the members, rounded up.
    needed_count = (len(staying) + 1) // 2
    if len(replicas & staying) < needed_count:
        names = ", ".join(sorted(only_acceptors))
        reason = (
            f"{needed_count} of the remaining members must run with all roles, since there are no snapshots on {names}"
        )
        raise RejectedError(f"{reason}: remove or replace the members that are only acceptors first")


def reported_members(reports: Reports, where: str = "") -> Membership:
    """Return the latest membership that any node reports. Raises NotDoneError if there are no reports."""
    if not reports:
        problem = f"no node responds: check that a quorum is running, and {CHECK_NAME_AND_SECRET}"
        raise NotDoneError(f"{problem} ({where})" if where else problem)
    # Nodes may have been started with different first members. Those of an acceptor that votes count.
    return max(reports, key=lambda report: (report.membership.number, bool(report.admitted))).membership


def voters(reports: Reports) -> set[str]:
    """Return the nodes whose acceptors vote. A node that is receiving its state will restart, and does not count."""
    return {report.node for report in reports if report.admitted and not report.lacks_state}


def member_states(members: Membership, reports: Reports) -> dict[str, str]:
    """Say what each member does."""
    nodes = {report.node: report for report in reports}
    return {name: _state(nodes.get(name, Report(name)), members) for name in members.members}


def _state(report: Report, members: Membership) -> str:
    """Say in a few words what one member does."""
    if report.admitted is None:  # No acceptor has answered.
        return "has no acceptor" if report.answers and "acceptor" not in report.actors else "does not answer"
    if (report.membership.number, report.members) != (members.number, members.members):
        return "counts other members"
    if report.awaits_admission:
        return "reads the votes of the others" if members.number else "waits for the first start"
    if report.refreshing:
        return "refreshes its votes"
    return "leads" if report.leads else "votes"


def decided_members(client: Client, reports: Reports, deadline: float) -> Membership:
    """Return the latest membership that was decided, even if no node has heard of it.

    Raises NotDoneError if no quorum can tell.
    """
    members = reported_members(reports)
    voting = {report.node for report in reports if report.admitted} & {*members.members}
    if not members.quorum.accepted(voting):
        count = f"{len(voting)} of the members {members.shown} vote, but {members.quorum.accept_count} are needed"
        raise NotDoneError(f"{count}: start the others; {NEW_CLUSTER_ADVICE}")
    # After a removal each member refreshes: it copies the votes of a quorum. Until then it decides no change.
    refreshing = {report.node for report in reports if report.refreshing}
    if not members.quorum.accepted(voting - refreshing):
        raise NotDoneError(
            f"after the last removal, {', '.join(sorted(refreshing))} must first fetch the other members' votes"
        )
    # Without a command this only asks for the next decree. So it follows the decided changes to the last one.
    while (later := _decided(client, members, command=None, deadline=deadline)) is not None:
        members = later
    return members


def announce(client: Client, members: Membership) -> None:
    """Ask every proposer for the decree of these members.

    A proposer that has missed the decision learns it in this way, and restarts with these members.
    """
    thread = thread_of(client)
    with suppress(NotDoneError):
        for source, answer in thread.answers(PROPOSERS, FindLeader(), _ANSWER_SECONDS):
            if isinstance(answer, LeaderInfo):
                # Only the proposer's own search matters, so nothing waits for the answer to this query.
                query = Query(secrets.token_hex(16), attempt=0, incarnation=answer.incarnation)
                thread.post(partial(thread.engine.connection.send, source, members_group(members.number), query))


def _change(
    client: Client,
    is_done: Callable[[Membership], bool],
    propose: Callable[[Membership, Reports], Membership],
    timeout: float,
) -> Membership:
    """Propose members until the change is done. Other changes may take numbers meanwhile."""
    deadline = time.monotonic() + timeout
    reports = read_reports(client.status(timeout=min(1.0, timeout)))
    members = reported_members(reports)
    # A repeated call returns here, without the quorum that decided_members() needs.
    if is_done(members):
        return members
    members = decided_members(client, reports, deadline)
    while not is_done(members):
        try:
            wanted = propose(members, reports)
        except ConfigurationError as error:
            raise RejectedError(str(error)) from error
        command = Command(f"members-{secrets.token_hex(16)}", encode_members(wanted))
        # Another change may win this number. Then the loop proposes again, from the members that it has made.
        members = _decided(client, members, command, deadline) or members
    return members


def _require_release(client: Client, wanted: Membership, what: str, leaving: set[str], timeout: float) -> None:
    """Return once the cluster runs as a release that understands these members.

    The cluster may turn to that release without the nodes in `leaving`.
    """
    thread_of(client).require_release(wanted.needed_release, what, timeout, tuple(sorted(leaving)))


def _decided(client: Client, before: Membership, command: Command | None, deadline: float) -> Membership | None:
    """Return the membership that follows `before`, or None if none is decided. Propose `command` if there is one."""
    number = before.number + 1
    request_id = command.id if command is not None else secrets.token_hex(16)
    try:
        # Even after the deadline, the request gets a moment.
        decision = client.carry_out(members_group(number), request_id, command, max(0.1, deadline - time.monotonic()))
    except UndecidedError:
        return None
    # A decree that is no valid change of `before` uses up its number, and the members stay.
    return successor(before, number, decision.json) or replace(before, number=number)
