"""Run the blocking work for one server on a separate thread: connect, reconnect, and detect a failover.

After a planned failover the address points to another server, but the former primary may keep its connections open.
Heartbeats on such a connection still return, but payloads published over it reach no new client. The dialer therefore
periodically queries a Sentinel, or else listens for the heartbeats on a new connection. The first transport to detect
the change notifies the other transports through the former primary, and they then check too.

A server may close or ignore a connection whose token has expired. When a check finds newer credentials, the dialer
therefore connects with them first, and only then closes the old connection.

A failover check and a change of credentials both need an extra connection, which a server at its connection limit would
reject. The dialer therefore first uses the old connection to check whether the server has capacity. If INFO is
forbidden or reports no limit, as before Redis 7, the dialer tries anyway: a rejection is harmless, but counts in the
server's `rejected_connections`. A named user's ACL usually forbids INFO, and the denial would appear in the ACL LOG of
a healthy cluster, so such a user asks only after a check has failed. On a full server, new credentials take effect when
the old ones expire.

Each check is also a trial connection. If trials keep failing, as with an expired certificate, the transport would be
unable to reconnect. The transport's stats() therefore reports the reason early, while the open connections still work.

The *polling thread* reads from and writes to the connections (polled.py). The dialer must not touch a link that is in
use, so it sends commands by leaving a callback for the polling thread. The *finder* (finders.py) resolves the address
to the current server.
"""

import logging
import math
import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import redis

from redpaxos.support.threads import make_thread
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.credentials import Credentials
from redpaxos.transport.redis.address import Address
from redpaxos.transport.redis.contact import MOVED, NEW_LOGIN, Contact
from redpaxos.transport.redis.finders import make_finder
from redpaxos.transport.redis.heartbeat import SYSTEM_RANDOM, Backoff
from redpaxos.transport.redis.link import Link
from redpaxos.transport.redis.login import LoginRefusedError, close, connect, explain_reply
from redpaxos.transport.redis.subscriptions import Subscription

# How often a Sentinel is asked for the primary.
_SENTINEL_SECONDS = 0.5
_ECHO_COUNT = 6
"""The server is considered changed once this many heartbeats return on the old connection, and none on the new one."""
_READ_SECONDS = 0.1
_LEAST_PAUSE_SECONDS = 3.0
"""The minimum interval between checks, however often other transports request one."""
_PLENTY_COUNT = 100
"""A server with this many free connections is not asked for its capacity again."""
_INFO = b"*1\r\n$4\r\nINFO\r\n"
_CLIENT_COUNTS = re.compile(rb"\nconnected_clients:(\d+)\r.*\nmaxclients:(\d+)\r.*\nrole:(\w+)", re.DOTALL)
_CUT_OFF = (
    "; its subscription was closed, so it may have missed messages; if Redis was up, raise its "
    "client-output-buffer-limit for pubsub"
)
_NO_CONNECTIONS = "the server is out of connections (maxclients); raise that limit, or close other clients"
_EXPIRED = "; the credentials have changed, so the old ones may have expired: rotate them two minutes before expiry"

_log = logging.getLogger(__name__)
# CLI commands silence the transport's own log, because they report a lost connection themselves.
_user_log = logging.getLogger("redpaxos")


class ServerReport:
    """Records the connection history of one server, for the log and the transport's stats()."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.problem = ""  # Why the last attempt or connection failed; empty at first, and while connected.
        self.loss = (-math.inf, "")  # When and why a ready connection was last lost.
        # The error of the first attempt, if it is a programming error rather than a connection failure.
        self.programming_error: BaseException | None = None
        self.ready_count = 0  # The connections that became ready, not counting credential rotations.
        self.cut_count = 0  # The ready connections that lost only their subscriber socket.
        self.is_renewing = False  # Whether the last connection was closed only to rotate credentials.
        # The credentials of the last lost connection, as long as their expiry may explain the loss.
        self.suspect: Credentials | None = None

    def note_ready(self, contact: Contact) -> None:
        """Record that the connection is ready to carry payloads."""
        self.problem = ""
        if not self.is_renewing:  # A rotation must not count as a reconnect, which `status` warns about.
            self.ready_count += 1
        _log.info("%s: connected", self.name, extra={"event": "redis_connected"})
        if contact.link.is_replica:
            _user_log.warning(
                "%s is a read-only replica, so messages published there do not reach its primary; use the primary",
                self.name,
                extra={"event": "redis_replica"},
            )

    def note_loss(self, reason: str, link: Link) -> None:
        """Record why a ready connection over this link was lost."""
        advice = ""
        if _is_cut_off(link):
            advice = _CUT_OFF
            self.cut_count += 1
            _log.warning("%s: this process was disconnected%s", self.name, advice, extra={"event": "subscription_cut"})
        self.loss = time.monotonic(), reason + advice
        self.suspect = None if reason == MOVED else link.credentials

    def note_expiry(self) -> None:
        """Record that the server no longer accepts the credentials of the last lost connection."""
        lost_at, reason = self.loss
        self.loss = lost_at, reason + _EXPIRED

    def note_problem(self, reason: str, *, with_traceback: bool = False) -> None:
        """Log why there is no connection, unless the last reason was the same."""
        if reason == self.problem:
            return
        self.problem = reason
        extra = {"event": "redis_unreachable"}
        _log.warning("%s: %s; retrying", self.name, reason, exc_info=with_traceback, extra=extra)


class Dialer:
    """Connects to a server, and reconnects whenever the connection ends.

    The polling thread uses and closes the connections.
    """

    def __init__(
        self,
        server: int,
        address: Address,
        heartbeat_channel: Subscription,
        wake: Callable[[], None],
        check_seconds: float,
        *,
        probe_channel: str = "",
    ) -> None:
        """Start the thread.

        It calls `wake` after each attempt, and checks for a failover every `check_seconds` on average.
        """
        self.report = ServerReport(address.name)
        self.contact: Contact | None = None
        self.is_awaited = True  # Whether subscribe() waits for this server; False from a timeout to the next echo.
        self._server = server
        self._address = address
        self._heartbeat_channel = heartbeat_channel
        self._probe_channel = probe_channel
        self._wake = wake
        self._check_seconds = check_seconds
        self._finder = make_finder(address)
        self._backoff = Backoff()
        self._changed = threading.Condition()
        self._is_closed = False
        self._is_check_asked = False  # Whether another transport has reported a failover since the last check.
        self._may_be_full = False  # False once the server has reported plenty of free connections.
        self._asks_capacity = False  # False for a named user, until a check fails.
        self._moved_at = -math.inf  # When the last failover was detected.
        self._least_pause_seconds = min(_LEAST_PAUSE_SECONDS, check_seconds / 2)
        self._failing_since: float | None = None  # When the current series of failed checks began.
        self._primary_tried_at = -math.inf  # When a Sentinel's primary last got a new connection.
        self.thread = make_thread(f"transport dialer {self.name}", self._run)
        self.thread.start()

    @property
    def name(self) -> str:
        """The server's address, for messages."""
        return self.report.name

    def end_contact(self, reason: str) -> None:
        """Close the current link, and reconnect."""
        with self._changed:
            contact = self.contact
            self.contact = None
            is_failure = reason != NEW_LOGIN
            self.report.is_renewing = not is_failure
            if is_failure and not self._is_closed:
                self.report.note_problem(reason)
            if contact is not None:
                if is_failure and contact.is_ready:
                    self.report.note_loss(reason, contact.link)
                contact.link.close()
            self._changed.notify()

    def check_soon(self) -> None:
        """Check for a failover soon, unless a failover was detected recently.

        Without that limit, an address that alternates between servers would cause constant reconnects.
        """
        with self._changed:
            self._is_check_asked = time.monotonic() - self._moved_at > self._check_seconds
            self._changed.notify()

    def close(self) -> None:
        """Stop the thread from connecting again. A connection attempt in progress is not interrupted."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()

    def _is_contact_over(self) -> bool:
        return self.contact is None or self._is_closed

    def _run(self) -> None:
        """Run the dialer's thread: keep connecting until close(), and back off after each failure."""
        while not self._is_closed:
            try:
                self._run_contacts()
            except Exception as error:  # The dialer must continue, or its node would never receive anything again.
                self._note_failure(error)
            self._wake()
            self._finder.move_to_next()
            self._wait(lambda: self._is_closed, self._backoff.next_delay(SYSTEM_RANDOM.random()))

    def _note_failure(self, error: Exception) -> None:
        """Report a failed attempt. If the first attempt hits a programming error, keep it for subscribe() to raise."""
        report = self.report
        is_explained = isinstance(error, TransportDownError)
        is_first_attempt = not report.problem and not report.ready_count
        if is_first_attempt:
            # A TransportDownError has a cause only if it stems from a programming error; otherwise this is None.
            report.programming_error = error.__cause__ if is_explained else error
        login = self._address.login
        if login is not None and login.name not in str(error):
            report.suspect = None  # The server is down, which explains the loss better.
        if not self._is_closed:
            report.note_problem(str(error) if is_explained else repr(error), with_traceback=not is_explained)

    def _run_contacts(self) -> None:
        """Connect, and keep rotating credentials until a connection closes for another reason."""
        contact = None
        try:
            address = self._finder.find()
            link: Link | None = self._link_to(address)
            while link is not None:
                contact = self._offer(link)
                if contact is None:
                    break
                link = self._keep_contact(address, contact)
        finally:
            if contact is not None and contact.echo_count:  # Connecting alone proves nothing; an echo does.
                self._backoff.reset()
            elif self._address.login is not None:
                self._address.login.rest()  # The quick retries must not each run a credentials command.

    def _link_to(self, address: Address) -> Link:
        """Connect to the server that the finder has returned. Raises TransportDownError if it cannot be used."""
        if not self._address.sentinels:
            self.report.name = address.name  # A Redis Cluster may have replaced the node.
            return self._open_link(address)
        try:
            link = self._open_link(address)
        except TransportDownError as error:
            # Preserve the cause, because _note_failure() checks it for a programming error.
            raise TransportDownError(f"its primary {address.name}: {error}") from error.__cause__
        if link.is_replica:
            link.close()
            raise TransportDownError(f"a Sentinel names {address.name}, which is a replica")
        return link

    def _open_link(self, address: Address) -> Link:
        return Link(address, self._heartbeat_channel.key)

    def _offer(self, link: Link) -> Contact | None:
        """Hand the polling thread a Contact for this link, unless the dialer is closed."""
        with self._changed:
            if self._is_closed:
                link.close()
                return None
            contact = Contact(self._server, link, self._heartbeat_channel, self._probe_channel)
            self.contact = contact
        self._wake()
        return contact

    def _keep_contact(self, address: Address, contact: Contact) -> Link | None:
        """Monitor a connection until it closes.

        If it was closed to switch to newer credentials, return the link that replaces it. Otherwise return None.
        """
        began_at = time.monotonic()
        is_refusal_logged = False
        successor = None
        self._may_be_full = True
        self._asks_capacity = not _is_named_user(address, contact.link.credentials)
        self._failing_since = None
        self._primary_tried_at = began_at
        self._check_expiry(address, contact)
        while not contact.ending and self._await_check(contact):
            try:
                if self._has_moved(address, contact):
                    contact.ending = MOVED
                    self._moved_at = time.monotonic()
                elif _has_newer_login(address, contact, began_at) and not self._is_full(contact):
                    successor = self._open_link(address)
                    contact.ending = NEW_LOGIN
            except Exception as error:  # Nothing is known to have changed, so wait for the next check.
                self._note_trial(contact, _explain(error))
                self._asks_capacity = True
                if isinstance(error, LoginRefusedError) and not is_refusal_logged:
                    is_refusal_logged = True
                    _user_log.warning(
                        "%s: %s; the open connections stay in use",
                        self.name,
                        error,
                        extra={"event": "redis_login_failed"},
                    )
        # The polling thread sees `ending`, and closes the connection. Wait for that without a timeout.
        self._wake()
        self._wait(self._is_contact_over, None)
        return successor

    def _note_trial(self, contact: Contact, problem: str) -> None:
        """Record why a trial connection failed. `problem` is "" after a success. A single failure is not reported."""
        now = time.monotonic()
        if not problem:
            self._failing_since = None
            contact.connect_problem = ""
        elif self._failing_since is None:
            self._failing_since = now
        elif now - self._failing_since >= self._least_pause_seconds:
            contact.connect_problem = problem

    def _check_expiry(self, address: Address, contact: Contact) -> None:
        """Report an expiry if the server rejects the credentials of the previously lost connection.

        A change of credentials does not prove that the old ones expired, because some sources return a different token
        each time.
        """
        suspect = self.report.suspect
        self.report.suspect = None
        if suspect in (None, contact.link.credentials) or self._is_full(contact):
            return
        with suppress(TransportDownError):  # The check is inconclusive.
            connection = connect(address, suspect)
            is_refused = connection.credential_provider != suspect  # connect() fell back to the newer credentials.
            close(connection)
            if is_refused:
                self.report.note_expiry()

    def _await_check(self, contact: Contact) -> bool:
        """Wait until the next check is due. Return False if the connection closes first."""
        if self._address.sentinels:
            self._wait(self._is_contact_over, _SENTINEL_SECONDS)
        elif self._failing_since is not None and not contact.connect_problem:
            self._wait(self._is_contact_over, self._least_pause_seconds)  # Confirm a first failure soon.
        else:
            self._wait_random_time()
        self._is_check_asked = False
        return not self._is_contact_over()

    def _wait_random_time(self) -> None:
        """Wait about `check_seconds`, or less after check_soon().

        The time is jittered, because many transports connect at the same time, and should not all check together.
        """
        least_seconds = self._least_pause_seconds
        self._wait(self._is_contact_over, least_seconds)
        rest_seconds = self._check_seconds * SYSTEM_RANDOM.uniform(0.5, 1.5) - least_seconds
        if not rest_seconds:
            return
        is_cut_short = self._wait(lambda: self._is_contact_over() or self._is_check_asked, rest_seconds)
        if is_cut_short:  # All transports on this server were notified together, so add up to a second of jitter.
            self._wait(self._is_contact_over, SYSTEM_RANDOM.random())

    def _has_moved(self, address: Address, contact: Contact) -> bool:
        """Return whether a new connection would reach a different server than the current connection does."""
        # A Sentinel is authoritative. Any other address may point to a different server under the same name.
        if self._finder.find().name != address.name:
            return True
        if self._address.sentinels:
            self._try_primary(address, contact)
            return False
        return self._misses_heartbeats(address, contact)

    def _try_primary(self, address: Address, contact: Contact) -> None:
        """Make a trial connection to a Sentinel's primary, if one is due. Raises TransportDownError if it fails."""
        pause_seconds = self._check_seconds if self._failing_since is None else self._least_pause_seconds
        if time.monotonic() - self._primary_tried_at < pause_seconds:
            return
        try:
            if self._is_full(contact):
                raise TransportDownError(_NO_CONNECTIONS)
            connection = connect(address)
            try:
                connection.send_command("SUBSCRIBE", self._heartbeat_channel.key)
                connection.read_response()
            finally:
                close(connection)
        finally:
            self._primary_tried_at = time.monotonic()
        self._note_trial(contact, "")

    def _misses_heartbeats(self, address: Address, contact: Contact) -> bool:
        """Return whether a new connection fails to receive heartbeats that the current connection still receives."""
        if self._is_full(contact):
            # The check needs a free connection, so a later check tries again.
            self._note_trial(contact, _NO_CONNECTIONS)
            return False
        connection = connect(address)
        try:
            connection.send_command("SUBSCRIBE", self._heartbeat_channel.key)
            connection.read_response()
            self._note_trial(contact, "")
            # A small server has no connection to spare, so send a heartbeat now to keep the check short.
            contact.pending_send = partial(contact.signal, self._heartbeat_channel)
            self._wake()
            end_count = contact.echo_count + _ECHO_COUNT
            while not self._is_contact_over():
                # A message is [b"message", channel, payload].
                if connection.can_read(_READ_SECONDS) and connection.read_response()[2] == contact.beat:
                    break
                if contact.echo_count >= end_count:
                    return True
            return False
        finally:
            close(connection)

    def _is_full(self, contact: Contact) -> bool:
        """Return whether the server reports that it has no free connection, and has not become a replica.

        The polling thread sends INFO over the current link. If that link closes meanwhile, this returns True, so that
        the caller does not open a connection.
        """
        if not (self._may_be_full and self._asks_capacity):
            return False
        contact.link.replies.clear()
        end_count = contact.echo_count + 2  # Without a reply by then, assume that the server has capacity.
        contact.pending_send = partial(contact.link.ask, _INFO)
        self._wake()
        found = None
        while found is None and contact.echo_count <= end_count:
            if self._wait(self._is_contact_over, _READ_SECONDS):
                return True
            found = _CLIENT_COUNTS.search(bytes(contact.link.replies))
        if found is None:
            self._may_be_full = False
            return False
        client_count, most_count, role = found.groups()
        free_count = int(most_count) - int(client_count)
        self._may_be_full = free_count < _PLENTY_COUNT
        # A server that has become a replica suggests a failover, which justifies risking a rejected connection.
        return free_count <= 0 and role == b"master"

    def _wait(self, is_over: Callable[[], bool], seconds: float | None) -> bool:
        with self._changed:
            return self._changed.wait_for(is_over, seconds)


def _explain(error: Exception) -> str:
    """Return why a check failed.

    For an unexpected error, return only its type, since its text might hold credentials.
    """
    if isinstance(error, TransportDownError):
        return str(error)
    if isinstance(error, redis.RedisError):
        return explain_reply(str(error)) or type(error).__name__
    return type(error).__name__


def _has_newer_login(address: Address, contact: Contact, began_at: float) -> bool:
    """Return whether a connection that was opened at this time should switch to newer credentials."""
    login = address.login
    return login is not None and login.supersedes(contact.link.credentials, time.monotonic() - began_at)


def _is_named_user(address: Address, credentials: Credentials | None) -> bool:
    """Return whether a connection authenticates as another user than `default`."""
    names = credentials.words[:-1] if credentials else (address.settings.get("username"),)
    return any(name not in (None, "", "default", b"default") for name in names)


def _is_cut_off(link: Link) -> bool:
    """Return whether the server has closed the subscriber connection but not the publisher connection.

    A server does that to a slow subscriber.
    """
    link.discard_replies()
    return bool(link.listening.problem and not link.publishing.problem)
