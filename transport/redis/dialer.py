"""Do everything for one server that may block, on a thread of its own: connect, reconnect, and notice a fail-over.

After a planned fail-over the address leads to another server, but the former primary may keep its connections. The
heartbeats of such a connection still come back, but no new client receives what it publishes. So from time to time the
dialer asks a Sentinel, or else listens for the heartbeats on a new connection. The first transport to notice the change
tells the others on the former primary, which then check.

A server may end a connection whose token has expired, or ignore it. So when a check finds a newer login, the dialer
connects with that one first, and only then lets the old contact go.

Both steps need a further connection, which a full server would refuse and count. So the dialer first asks over the old
one whether there is room. If INFO is forbidden or names no limit, as before Redis 7, the dialer tries anyway: a refusal
does no harm, but counts in the server's `rejected_connections`. Without room, a new login is taken up at the expiry.

Each check is also a trial connection. If those keep failing, as with an expired certificate, the transport could not
reconnect, so its stats() report the reason while the open connections still work.

The *polling thread* is the one that reads and writes over the contacts (polled.py). The dialer must not touch a link in
use, so it leaves that thread an *errand* to send something. An *echo* is a heartbeat that has come back. The *finder*
(finders.py) says which server the address stands for now.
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
from redpaxos.transport.redis.link import PLENTY_COUNT, Link
from redpaxos.transport.redis.login import LoginRefusedError, close, connect, explain_reply
from redpaxos.transport.redis.subscriptions import Subscription

# How often a Sentinel is asked for the primary.
_SENTINEL_SECONDS = 0.5
_ECHO_COUNT = 6
"""The server counts as changed when so many heartbeats come back on the old connection, and none on the new one."""
_READ_SECONDS = 0.1
_LEAST_PAUSE_SECONDS = 3.0
"""The shortest time between two checks, however often others ask for one."""
_INFO = b"*1\r\n$4\r\nINFO\r\n"
_CLIENT_COUNTS = re.compile(rb"\nconnected_clients:(\d+)\r.*\nmaxclients:(\d+)\r.*\nrole:(\w+)", re.DOTALL)
_CUT_OFF = (
    "; its subscription was closed, so it may have missed messages; if Redis was up, raise its "
    "client-output-buffer-limit for pubsub"
)
_NO_CONNECTIONS = "the server is out of connections (maxclients); raise that limit, or close other clients"
_EXPIRED = "; the credentials have changed, so the old ones may have expired: rotate them two minutes before expiry"

_log = logging.getLogger(__name__)
# Commands silence the transport's own log, because they report a lost connection themselves.
_user_log = logging.getLogger("redpaxos")


class ServerReport:
    """Keeps what has happened to the connections to one server, for the log and the transport's stats()."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.problem = ""  # Why the last attempt or contact failed; empty before that, and while the server is used.
        self.loss = (-math.inf, "")  # When and why a contact that had been ready last ended.
        # The error of the first attempt, if it does not concern the connection.
        self.mistake: BaseException | None = None
        self.ready_count = 0  # How many contacts became ready, without those that only changed to a new login.
        self.cut_count = 0  # How many ready contacts lost only the connection that listens.
        self.is_renewing = False  # Whether the last contact ended only to change to a new login.
        # The login of the contact that was lost last, as long as an expiry may explain that loss.
        self.suspect: Credentials | None = None

    def note_ready(self, contact: Contact) -> None:
        """Note that the contact has begun to carry payloads."""
        self.problem = ""
        if not self.is_renewing:  # A change to a new login is no lost connection, of which `status` would warn.
            self.ready_count += 1
        _log.info("%s: connected", self.name, extra={"event": "redis_connected"})
        if contact.link.is_replica:
            _user_log.warning(
                "%s is a read-only replica, so messages published there do not reach its primary; use the primary",
                self.name,
                extra={"event": "redis_replica"},
            )

    def note_loss(self, reason: str, link: Link) -> None:
        """Note why a contact that carried payloads over this link has ended."""
        advice = ""
        if _is_cut_off(link):
            advice = _CUT_OFF
            self.cut_count += 1
            _log.warning("%s: this process was disconnected%s", self.name, advice, extra={"event": "subscription_cut"})
        self.loss = time.monotonic(), reason + advice
        self.suspect = None if reason == MOVED else link.credentials

    def note_expiry(self) -> None:
        """Note that the server no longer takes the login of the contact that was lost last."""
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
    """Makes one contact after the other. The polling thread uses each, and ends it."""

    def __init__(
        self,
        server: int,
        address: Address,
        heartbeat_channel: Subscription,
        wake: Callable[[], None],
        check_seconds: float,
        *,
        wants_bulk: bool,
        probe_channel: str = "",
    ) -> None:
        """Start the thread.

        It calls `wake` after each attempt, and checks for a fail-over every `check_seconds` on average.
        """
        self.report = ServerReport(address.name)
        self.contact: Contact | None = None
        self.is_awaited = True  # Whether subscribe() waits for this server: not after a time-out, until its next echo.
        self._server = server
        self._address = address
        self._heartbeat_channel = heartbeat_channel
        self._wants_bulk = wants_bulk  # Whether its links get a bulk connection.
        self._probe_channel = probe_channel
        self._wake = wake
        self._check_seconds = check_seconds
        self._finder = make_finder(address)
        self._backoff = Backoff()
        self._changed = threading.Condition()
        self._is_closed = False
        self._is_check_asked = False  # Whether another transport has reported a fail-over since the last check.
        self._may_be_full = False  # False once the server has shown this contact plenty of free connections.
        self._moved_at = -math.inf  # When the last fail-over was noticed.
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
        """Close the contact's link, and connect again."""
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
        """Check for a fail-over soon, unless the last one is recent: an address may alternate between servers."""
        with self._changed:
            self._is_check_asked = time.monotonic() - self._moved_at > self._check_seconds
            self._changed.notify()

    def close(self) -> None:
        """End the thread, and make no more contacts. An attempt to connect that is under way ends by itself."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()

    def _is_contact_over(self) -> bool:
        return self.contact is None or self._is_closed

    def _run(self) -> None:
        """Be the dialer's thread: make contacts until close(), with a growing pause after each failure."""
        while not self._is_closed:
            try:
                self._run_contacts()
            except Exception as error:  # The dialer has to go on, or its node would receive nothing any more.
                self._note_failure(error)
            self._wake()
            self._finder.move_to_next()
            self._wait(lambda: self._is_closed, self._backoff.next_delay(SYSTEM_RANDOM.random()))

    def _note_failure(self, error: Exception) -> None:
        """Report a failed attempt. If the first fails by a mistake in the program, keep that for subscribe()."""
        report = self.report
        is_explained = isinstance(error, TransportDownError)
        is_first_attempt = not report.problem and not report.ready_count
        if is_first_attempt:
            # A TransportDownError has a cause only if a mistake in the program lies behind it; else this is None.
            report.mistake = error.__cause__ if is_explained else error
        login = self._address.login
        if login is not None and login.name not in str(error):
            report.suspect = None  # The server is away, which explains the loss better.
        if not self._is_closed:
            report.note_problem(str(error) if is_explained else repr(error), with_traceback=not is_explained)

    def _run_contacts(self) -> None:
        """Connect, and go from login to login until a contact ends for another reason."""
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
                self._address.login.rest()  # The quick attempts that follow must not each run a login command.

    def _link_to(self, address: Address) -> Link:
        """Connect to the server that the finder has named. Raises TransportDownError if it cannot be used."""
        if not self._address.sentinels:
            self.report.name = address.name  # A Redis Cluster may have replaced the node.
            return self._open_link(address)
        try:
            link = self._open_link(address)
        except TransportDownError as error:
            # The cause is passed on, because _note_failure() looks there for a mistake in the program.
            raise TransportDownError(f"its primary {address.name}: {error}") from error.__cause__
        if link.is_replica:
            link.close()
            raise TransportDownError(f"a Sentinel names {address.name}, which is a replica")
        return link

    def _open_link(self, address: Address) -> Link:
        return Link(address, self._heartbeat_channel.key, self._wants_bulk)

    def _offer(self, link: Link) -> Contact | None:
        """Give the polling thread a contact over this link, unless the dialer is closed."""
        with self._changed:
            if self._is_closed:
                link.close()
                return None
            contact = Contact(self._server, link, self._heartbeat_channel, self._probe_channel)
            self.contact = contact
        self._wake()
        return contact

    def _keep_contact(self, address: Address, contact: Contact) -> Link | None:
        """Check a contact until it is over. Returns the link with a newer login that takes its place."""
        began_at = time.monotonic()
        is_refusal_logged = False
        successor = None
        self._may_be_full = True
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
            except Exception as error:  # Nothing is known to have changed, and the next check may tell.
                self._note_trial(contact, _explain(error))
                if isinstance(error, LoginRefusedError) and not is_refusal_logged:
                    is_refusal_logged = True
                    _user_log.warning(
                        "%s: %s; the open connections stay in use",
                        self.name,
                        error,
                        extra={"event": "redis_login_failed"},
                    )
        # The polling thread sees `ending`, and ends the contact. Wait for that without a time limit.
        self._wake()
        self._wait(self._is_contact_over, None)
        return successor

    def _note_trial(self, contact: Contact, problem: str) -> None:
        """Record why a trial connection failed, or "" if it succeeded. A single failure is not reported."""
        now = time.monotonic()
        if not problem:
            self._failing_since = None
            contact.connect_problem = ""
        elif self._failing_since is None:
            self._failing_since = now
        elif now - self._failing_since >= self._least_pause_seconds:
            contact.connect_problem = problem

    def _check_expiry(self, address: Address, contact: Contact) -> None:
        """Report an expiry if the server refuses the login of the contact that was lost before this one.

        A new login alone shows nothing, because some sources give another token at each question.
        """
        suspect = self.report.suspect
        self.report.suspect = None
        if suspect in (None, contact.link.credentials) or self._is_full(contact):
            return
        with suppress(TransportDownError):  # Then nothing is known.
            connection = connect(address, suspect)
            is_refused = connection.credential_provider != suspect  # connect() has gone on to the newer login.
            close(connection)
            if is_refused:
                self.report.note_expiry()

    def _await_check(self, contact: Contact) -> bool:
        """Wait until the next check is due. Return False if the contact is over instead."""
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

        The time is random, because many transports connect at once, and should not all check at once.
        """
        least_seconds = self._least_pause_seconds
        self._wait(self._is_contact_over, least_seconds)
        rest_seconds = self._check_seconds * SYSTEM_RANDOM.uniform(0.5, 1.5) - least_seconds
        if not rest_seconds:
            return
        is_cut_short = self._wait(lambda: self._is_contact_over() or self._is_check_asked, rest_seconds)
        if is_cut_short:  # All transports on this server were asked at once, so each waits up to a second more.
            self._wait(self._is_contact_over, SYSTEM_RANDOM.random())

    def _has_moved(self, address: Address, contact: Contact) -> bool:
        """Return whether a new connection would reach another server than the contact does."""
        # A Sentinel's word is final. Any other address may lead to another server under the same name.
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
        """Return whether a new connection misses the heartbeats that still come back in the contact."""
        if self._is_full(contact):
            # Without room for a new connection nothing can be learned, and a later check tries again.
            self._note_trial(contact, _NO_CONNECTIONS)
            return False
        connection = connect(address)
        try:
            connection.send_command("SUBSCRIBE", self._heartbeat_channel.key)
            connection.read_response()
            self._note_trial(contact, "")
            # A small server has no connection to spare, so this one does not wait for the next regular heartbeat.
            contact.errand = partial(contact.signal, self._heartbeat_channel)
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
        """Return whether the server says that it has no connection to spare, and has not become a replica.

        The polling thread sends INFO over the contact's link. If the contact ends meanwhile, this returns True, so that
        the caller opens no connection.
        """
        if not self._may_be_full:
            return False
        contact.link.replies.clear()
        end_count = contact.echo_count + 2  # Without the counts by then, the server is taken to have room.
        contact.errand = partial(contact.link.ask, _INFO)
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
        self._may_be_full = free_count < PLENTY_COUNT  # Otherwise the server is not asked again.
        # A server that has become a replica suggests a fail-over, which is worth a connection that may be refused.
        return free_count <= 0 and role == b"master"

    def _wait(self, is_over: Callable[[], bool], seconds: float | None) -> bool:
        with self._changed:
            return self._changed.wait_for(is_over, seconds)


def _explain(error: Exception) -> str:
    """Return why a check failed. An unexpected error is only named, because its text might contain credentials."""
    if isinstance(error, TransportDownError):
        return str(error)
    if isinstance(error, redis.RedisError):
        return explain_reply(str(error)) or type(error).__name__
    return type(error).__name__


def _has_newer_login(address: Address, contact: Contact, began_at: float) -> bool:
    """Return whether a contact that began at this time should change to a newer login."""
    login = address.login
    return login is not None and login.supersedes(contact.link.credentials, time.monotonic() - began_at)


def _is_cut_off(link: Link) -> bool:
    """Return whether the server has closed only a connection that listens, as it does to a slow subscriber."""
    link.discard_replies()
    return bool(link.listening_problem and not link.publishing.problem)
