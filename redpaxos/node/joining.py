"""Find a node's seat among the members before it starts: `--joins`, `--replaces`, `--waits` and `--rejoins`.

The members that bootstrapped the cluster need not ask for their seats.

A node that waits does no harm. It writes down two things before it acts on them, so both rules outlast its restarts:

1. A node that has heard a founded cluster founds no other (paxos/membership/admission.py holds that for every node).
2. A node that has heard a namesake takes the seat only when an operator asks, with `member replace` or `--replaces`.
   The one exception is a namesake that falls silent within a moment: that was the node's own former process.
"""

import logging
import math
import threading
import time
from collections.abc import Callable
from contextlib import closing

from redpaxos.actors.membership import BannedStoreError, NotAMemberError, ReplacedMemberError, joined_membership
from redpaxos.admin.members.changes import Reports, decided_members, join, reported_members
from redpaxos.admin.members.waiting import WaitingNode
from redpaxos.admin.report import read_reports
from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.node.config import NodeConfig
from redpaxos.node.stores import MakeStorage
from redpaxos.paxos.errors import RESET_ADVICE, StaleStoreError
from redpaxos.paxos.members import Membership
from redpaxos.paxos.membership.admission import ACCEPTOR_STORE
from redpaxos.paxos.membership.facts import StoreFacts
from redpaxos.paxos.membership.peers import CloneRunsError, PeerStoreMismatchError, StoreBehindError
from redpaxos.paxos.releases import MEMBER_ID_RELEASE
from redpaxos.paxos.storage.records import PeerStore
from redpaxos.transport.base import Transport

_log = logging.getLogger("redpaxos")

_PAUSE_SECONDS = 1.0
_ASK_SECONDS = 1.0
_QUERY_SECONDS = 3.0
# How long the members may be silent while they restart after a change.
_RESTART_SECONDS = 3.0
# How long a node's former process may still answer after the new one has heard it, as when a pod is created again.
_MOMENT_SECONDS = 4.0
# How a node fails that has started as a first member, while the others know another store under its name.
_REFUSALS = (NotAMemberError, PeerStoreMismatchError, StaleStoreError, BannedStoreError)


class Namesake:
    """Tells a node's former process, which ends within a moment, from a member that runs."""

    def __init__(self, *, was_heard: bool = False) -> None:
        """`was_heard` says whether an earlier run of the node has heard a namesake."""
        # When the namesake first answered, in seconds; None if it never has.
        self._first_heard_at = -math.inf if was_heard else None
        # Whether the seat is taken to be the namesake's, also while that is silent.
        self.has_member_id = was_heard

    def note_answer(self, now: float) -> None:
        """Note that a namesake has answered."""
        self.has_member_id = True
        if self._first_heard_at is None:
            self._first_heard_at = now

    def note_silence(self, asked_at: float) -> None:
        """Note that members have answered a question, and no namesake has."""
        if self._first_heard_at is not None and asked_at - self._first_heard_at <= _MOMENT_SECONDS:
            self.has_member_id = False


class Joiner:
    """Gets one node a seat, as its configuration wishes."""

    def __init__(
        self,
        config: NodeConfig,
        open_store: MakeStorage,
        connect: Callable[[], Client],
        open_transport: Callable[[], Transport],
    ) -> None:
        self._config = config
        self._open_store = open_store
        self._connect = connect
        self._open_transport = open_transport
        # Whether the node asks for a seat at once. Such a node is never a first member.
        self._asks_itself = bool(config.replaces) or config.joins
        # Whether the node waits where it would otherwise be refused.
        self._may_wait = config.seeks_seat and (config.waits or config.rejoins)
        self.was_refused = False  # Once the members have refused the node, it never starts as a first member.
        self._has_heard_cluster = False  # Whether the acceptor's store has on disk that it has heard a founded cluster.
        self._namesake = Namesake()
        self._client: Client | None = None
        self._stopped = threading.Event()
        self._is_asked = threading.Event()  # Ends the pause of a node that waits.

    def find(self) -> Membership | None:
        """Wait until the node may start, or stop().

        Return the members that name the node's store. Return None if its own stores know all that it needs, or after
        stop().
        """
        name = self._config.name
        if not self._config.seeks_seat:
            return None
        with closing(self._open_store(ACCEPTOR_STORE)) as acceptor:
            store = acceptor.identity
            seat = joined_membership(name, acceptor)
            facts = StoreFacts(acceptor)
        is_admitted = facts.is_admitted
        self._has_heard_cluster = facts.has_seen_cluster
        self._namesake = Namesake(was_heard=facts.has_seen_duplicate_name)
        # A store that votes, but has no seat from a later change of members, belongs to a first member.
        is_first_member = is_admitted and seat is None
        wants_new_seat = self._asks_itself and self._config.replaces != name
        if is_first_member and wants_new_seat:
            raise RejectedError(f"{name} was a member on this directory: joining as a new member requires an empty one")
        # A store may have recorded its seat, and not vote yet. That seat counts until the members refuse the store.
        has_valid_seat = seat is not None and not self.was_refused
        if is_admitted or has_valid_seat:
            return seat
        try:
            if self._asks_itself:
                seat = self._join(store.store_id)
                if seat is not None or self._stopped.is_set():
                    return seat
            with closing(self._open_transport()) as transport:
                return self._wait(store.store_id, WaitingNode(transport, store, self._config.secret))
        finally:
            self._disconnect()

    def stop(self) -> None:
        """Let find() return at once; any thread may call this."""
        self._stopped.set()
        self._is_asked.set()
        self._disconnect()

    def may_wait_after(self, error: Exception) -> bool:
        """Return whether the members have refused a node that may wait for a seat."""
        cause = error.__cause__ or error  # An actor's failure comes wrapped in a NodeFailedError.
        return self._may_wait and isinstance(cause, _REFUSALS)

    def is_behind(self, error: Exception) -> bool:
        """Return whether the node has failed on an old copy of a store, and may go on with empty stores."""
        if not self._is_stale_store(error):
            return False
        facts = self._facts()
        if self._config.rejoins and facts.is_admitted and facts.has_seen_duplicate_name:
            # New stores would not know of the namesake, and would take its seat.
            does = "keeps its stores in spite of --rejoins"
            self._warn("waiting", does, "another node has run under its name; if that is gone, empty this directory")
            return False
        return True

    def _is_stale_store(self, error: Exception) -> bool:
        """Return whether the error shows that one of the node's stores is an old copy.

        An emptied log store beside an acceptor that votes counts as one, because it has forgotten its ballots too.
        """
        cause = error.__cause__ or error
        if isinstance(cause, ReplacedMemberError):
            # The store is older than this name's last replacement. If a node runs on the later disk, this node is a
            # twin, and must not go on as after a lost disk.
            return not self._is_name_in_use()
        if isinstance(cause, StoreBehindError | BannedStoreError):  # This run, or an earlier one, has found the copy.
            return True
        # StaleStoreError concerns only the log store. If the acceptor does not vote either, the disk is merely new.
        return isinstance(cause, StaleStoreError) and self._facts().is_admitted

    def note_refusal(self, error: Exception) -> None:
        """Let find() wait from now on. Call this only while the stores are closed.

        Raises the error if the acceptor's store has voted, because only an empty store can get a new seat. Raises it
        also if a twin runs, which has the seat rightly.
        """
        self.was_refused = True
        cause = error.__cause__ or error
        may_have_namesake = self._config.rejoins and isinstance(cause, ReplacedMemberError | CloneRunsError)
        if may_have_namesake and self._stays_name_in_use():
            self._remember(StoreFacts.note_duplicate_name)
        if self._facts().is_admitted or isinstance(cause, CloneRunsError):
            raise error
        # The actors have written down the refusing cluster, unless their store was set aside since.
        self._remember_cluster("")

    def _stays_name_in_use(self) -> bool:
        """Return whether a running node answers under this node's name, now and again after a moment."""
        if not self._is_name_in_use():
            return False
        # A node that is stopped meanwhile is in doubt, and so leaves the seat alone.
        return self._stopped.wait(_MOMENT_SECONDS) or self._is_name_in_use()

    def _is_name_in_use(self) -> bool:
        """Return whether a running node answers under this node's name. Return False if Redis cannot be asked."""
        try:
            return any(self._connected().reports(node=self._config.name, timeout=_QUERY_SECONDS))
        except NotDoneError:
            return False
        finally:
            self._disconnect()

    def _facts(self) -> StoreFacts:
        with closing(self._open_store(ACCEPTOR_STORE)) as acceptor:
            return StoreFacts(acceptor)

    def _remember(self, note: Callable[[StoreFacts], PeerStore]) -> None:
        """Sync a fact to the acceptor's store, unless the store has a fact of that name."""
        with closing(self._open_store(ACCEPTOR_STORE)) as acceptor:
            fact = note(StoreFacts(acceptor))
            if fact.store not in acceptor.peer_stores():
                acceptor.write((fact,), sync=True)

    def _remember_cluster(self, cluster_id: str) -> None:
        """Write down that the node has heard a founded cluster, whose id may be empty."""
        self._remember(lambda facts: facts.record_seen_cluster(cluster_id))
        self._has_heard_cluster = True

    def _connected(self) -> Client:
        """Return the client, and connect it first if there is none. After stop() it is closed, so that calls end."""
        client = self._client or self._connect()
        self._client = client
        if self._stopped.is_set():
            client.close()
        return client

    def _disconnect(self) -> None:
        client = self._client
        self._client = None
        if client is not None:
            client.close()

    def _warn(self, event: str, does: str, error: Exception | str) -> None:
        """Log what the node `does` because of the error. After stop(), the error only comes from the closed client."""
        if not self._stopped.is_set():
            _log.warning("node %s %s: %s", self._config.name, does, error, extra={"event": event})

    def _join(self, store_id: str) -> Membership | None:
        """Ask for a seat.

        If that is refused, a node that may wait returns None: it may have joined before, on a disk that is lost.
        """
        while True:
            try:
                return self._join_once(self._connected(), store_id)
            except RejectedError as error:
                if not self._may_wait:
                    raise
                self._warn("waiting", "waits", error)
                return None
            except (NotDoneError, OutcomeUnknownError) as error:
                self._warn("joining", "is not a member yet, and is retrying", error)
                if self._stopped.wait(_PAUSE_SECONDS):
                    return None

    def _join_once(self, client: Client, store_id: str) -> Membership:
        try:
            return join(client, self._config.name, store_id, lost=self._config.replaces)
        finally:
            # The node may be started without --joins or --replaces next time.
            if client.cluster_id and not self._has_heard_cluster:
                self._remember_cluster(client.cluster_id)

    def _wait(self, store_id: str, waiting: WaitingNode) -> Membership | None:
        """Look at the cluster again and again, until the node may start or is stopped. Log each new reason to wait."""
        logged_reason = ""
        # From now on stop() sets the event that the pause below waits for.
        self._is_asked = waiting.is_asked
        while not self._stopped.is_set():
            try:
                return self._look(self._connected(), store_id, waiting)
            except (NotDoneError, OutcomeUnknownError, RejectedError) as error:
                if str(error) != logged_reason:
                    logged_reason = str(error)
                    self._warn("waiting", "waits", error)
                if not self._stopped.is_set():
                    waiting.is_asked.wait(_PAUSE_SECONDS)
        return None

    def _look(self, client: Client, store_id: str, waiting: WaitingNode) -> Membership | None:
        """Return what find() does, or raise an error that says what the node waits for."""
        name = self._config.name
        is_asked = waiting.is_asked.is_set()
        waiting.is_asked.clear()
        reports = self._ask(client, store_id, _ASK_SECONDS)
        if self._may_be_first_member(reports, store_id):
            return None
        # All members restart at a change of members, and are silent for a moment.
        reports = reports or self._ask(client, store_id, _RESTART_SECONDS)
        if self._has_heard_cluster and not _has_members(reports):
            raise NotDoneError(
                f"the cluster that it detected is unresponsive, and it will not bootstrap another: {RESET_ADVICE}"
            )
        members = reported_members(reports)
        # An operator's command asks the waiting nodes, so a change may just have been decided.
        awaits_seat = is_asked and members.store_of(name) != store_id
        if awaits_seat and any(report.release < MEMBER_ID_RELEASE for report in reports):
            # Nodes of earlier releases count new members only when they hear from one.
            members = decided_members(client, reports, time.monotonic() + _QUERY_SECONDS)
        if members.store_of(name) == store_id:
            return members
        if name not in members.members:
            advice = f"admit it with member add {name}, or member replace OLD {name} (both need a running majority)"
            raise NotDoneError(f"it is not among the members {members.shown}; {advice}")
        if not self._config.rejoins:
            raise NotDoneError(
                "the members know a different disk under its name; if that is permanently lost, run member replace "
                f"{name}, which needs a running majority"
            )
        if self._namesake.has_member_id:
            raise NotDoneError(
                "another node has run under its name; if that node's disk is permanently lost, run member replace "
                f"{name}, which needs a running majority"
            )
        # With `--rejoins`, the node has itself put in the place of its lost disk.
        return join(client, name, store_id, lost=name)

    def _ask(self, client: Client, store_id: str, timeout_seconds: float) -> Reports:
        """Return the nodes' reports, after writing down a founded cluster or a namesake that they show."""
        name = self._config.name
        asked_at = time.monotonic()
        reports = read_reports(client.status(timeout=timeout_seconds))
        cluster_id = max((report.cluster_id for report in reports), default="")
        # Without an id, only a cluster that has no place for this store is known not to be at its first start.
        is_founded = bool(cluster_id) or (_has_members(reports) and _rule_out(reports, name, store_id))
        if is_founded and not self._has_heard_cluster:
            self._remember_cluster(cluster_id)
        if any(report.node == name and report.has_acceptor for report in reports):
            if not self._namesake.has_member_id:
                self._remember(StoreFacts.note_duplicate_name)
            self._namesake.note_answer(time.monotonic())
        elif _has_members(reports):
            self._namesake.note_silence(asked_at)
        return reports

    def _may_be_first_member(self, reports: Reports, store_id: str) -> bool:
        """Return whether the node may start as a first member: of a new cluster, or late, of the one that answers."""
        name = self._config.name
        is_listed = name in self._config.members and not self.was_refused
        awaits_cluster = self._has_heard_cluster and not _has_members(reports)
        return is_listed and not awaits_cluster and not _rule_out(reports, name, store_id)


def _has_members(reports: Reports) -> bool:
    """Return whether a node answers that votes, or has a seat from a change of the members."""
    return any(report.admitted or report.membership.number > 0 for report in reports)


def _rule_out(reports: Reports, name: str, store_id: str) -> bool:
    """Return whether the reports show that this store cannot be admitted as a first member's."""
    for report in reports:
        # The first members have the number 0. After a change, a new store needs a seat from a further change.
        have_members_changed = report.membership.number > 0
        is_left_out = report.admitted and name not in report.members
        # `stores` has the ids that the reporting node has recorded for others. It may have none for this name.
        knows_other_store = (report.stores or {}).get(name, store_id) != store_id
        if have_members_changed or is_left_out or knows_other_store:
            return True
    return False
