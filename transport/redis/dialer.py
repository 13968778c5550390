"""Do everything for one server that may block, on a thread of its own: connect, reconnect, and notice a fail-over.

After a planned fail-over the address leads to another server, but the former primary may keep its connections. The heartbeats of such a
connection still come back, but no new client receives what it publishes. So from time to time the dialer asks a Sentinel, or else listens
for the heartbeats on a new connection. The first transport to notice the change tells the others on the former primary, which then check.

A server may end a connection whose token has expired, or ignore it. So when a check finds a newer login, the dialer connects with that one
first, and only then lets the old contact go.

Both need a further connection, which a full server would refuse and count. So the dialer first asks over the old one whether there is room.
"""

import logging
import math
import re
import threading
import time
from collections.abc import Callable
from functools import partial

from redpaxos.transport.base import TransportDownError
from redpaxos.transport.redis.address import Address
from redpaxos.transport.redis.contact import MOVED, NEW_LOGIN, Contact
from redpaxos.transport.redis.finders import make_finder
from redpaxos.transport.redis.heartbeat import SYSTEM_RANDOM, Backoff
from redpaxos.transport.redis.link import Link
from redpaxos.transport.redis.login import LoginRefusedError, close, connect
from redpaxos.transport.redis.subscriptions import Subscription
from redpaxos.transport.threads import make_thread

_SENTINEL_SECONDS = 0.5
_ECHO_COUNT = 6
"""How many heartbeats must come back on the old connection and not on the new one, before the server counts as changed."""
_READ_SECONDS = 0.1
_LEAST_PAUSE_SECONDS = 3.0
"""The shortest time between two checks, however often others ask for one."""
_INFO = b"*1\r\n$4\r\nINFO\r\n"
_CLIENT_COUNTS = re.compile(rb"\nconnected_clients:(\d+)\r.*\nmaxclients:(\d+)\r.*\nrole:(\w+)", re.DOTALL)
_PLENTY_COUNT = 100
"""A server with so many free connections is not asked for its room again."""
_CUT_OFF = "; if Redis was up, raise its client-output-buffer-limit for pubsub"
_EXPIRED = "; the login has changed, so the old one may have expired: have each ready two minutes early"

_log = logging.getLogger(__name__)
_user_log = logging.getLogger(
    "redpaxos"
)  # Commands silence the transport's own log, because they report a lost connection themselves.


class Dialer:
    """Makes one contact after the other. The polling thread uses each, and ends it."""

    def __init__(
        self,
        server: int,
        address: Address,
        heartbeat_channel: Subscription,
        wake: Callable[[], None],
        check_seconds: float,
    ) -> None:
        """Start the thread. It calls `wake` after each attempt, and checks for a fail-over every `check_seconds` on average."""
        self.name = address.name
        self.contact: Contact | None = None
        self.problem = ""  # Why the last attempt or contact failed; empty before that, and while the server is used.
        self.loss = (-math.inf, "")  # When and why a contact that had been ready last ended.
        self.mistake: BaseException | None = (
            None  # The error of the first attempt, if it does not concern the connection.
        )
        self.is_awaited = True  # Whether subscribe() waits for this server: not after a time-out, until its next echo.
        self.ready_count = 0
        self._server = server
        self._address = address
        self._heartbeat_channel = heartbeat_channel
        self._wake = wake
        self._check_seconds = check_seconds
        self._finder = make_finder(address)
        self._backoff = Backoff()
        self._changed = threading.Condition()
        self._is_closed = self._is_check_asked = self._is_renewing = self._may_be_full = False
        self._credentials: object = None  # Of the last contact that was ready.
        self._moved_at = -math.inf
        self.thread = make_thread(f"transport dialer {self.name}", self._run)
        self.thread.start()

    def note_ready(self, contact: Contact) -> None:
        """Note that the contact has begun to carry payloads."""
        self.problem = ""
        self.ready_count += (
            not self._is_renewing
        )  # A change to a new login is no lost connection, of which `status` would warn.
        if not self._is_renewing and self._credentials not in (None, contact.link.credentials):
            self.loss = time.monotonic(), self.loss[1].removesuffix(_CUT_OFF) + _EXPIRED
        self._credentials = contact.link.credentials
        _log.info("%s: connected", self.name, extra={"event": "redis_connected"})
        if contact.link.is_replica:
            _user_log.warning(
                "%s is a read-only replica, so what is published there does not reach its primary; use the primary",
                self.name,
                extra={"event": "redis_replica"},
            )

    def end_contact(self, reason: str) -> None:
        """Close the contact's link, and connect again."""
        with self._changed:
            contact, self.contact, self._is_renewing = self.contact, None, reason == NEW_LOGIN
            if not self._is_renewing:
                self._note_problem(reason)
            if contact is not None:
                if contact.is_ready and not self._is_renewing:
                    self.loss = time.monotonic(), reason + _CUT_OFF * _is_cut_off(contact.link)
                contact.link.close()
            self._changed.notify()

    def check_soon(self) -> None:
        """Check for a fail-over soon, unless the last one is recent: an address may lead to two servers in turn."""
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
        while not self._is_closed:
            try:
                self._run_contacts()
            except (
                Exception
            ) as error:  # The dialer has to go on after any error, or its node would receive nothing any more.
                is_explained = isinstance(error, TransportDownError)
                if not (self.problem or self.ready_count):
                    self.mistake = error.__cause__ if is_explained else error
                self._note_problem(str(error) if is_explained else repr(error), with_traceback=not is_explained)
            self._wake()
            self._finder.turn_to_next()
            self._wait(lambda: self._is_closed, self._backoff.next_delay(SYSTEM_RANDOM.random()))

    def _run_contacts(self) -> None:
        """Connect, and go from login to login until a contact ends for another reason."""
        contact = None
        try:
            address = self._finder.find()
            link: Link | None = self._link_to(address)
            while link is not None and (contact := self._offer(link)):
                link = self._keep_contact(address, contact)
        finally:
            if contact is not None and contact.echo_count:  # Connecting alone proves nothing; an echo does.
                self._backoff.reset()
            elif self._address.login is not None:
                self._address.login.rest()

    def _link_to(self, address: Address) -> Link:
        if not self._address.sentinels:
            self.name = address.name  # A Redis Cluster may have replaced the node.
            return Link(address, self._heartbeat_channel.key)
        try:
            link = Link(address, self._heartbeat_channel.key)
        except TransportDownError as error:
            raise TransportDownError(f"its primary {address.name}: {error}") from error.__cause__
        if link.is_replica:
            link.close()
            raise TransportDownError(f"a Sentinel names {address.name}, which is a replica")
        return link

    def _offer(self, link: Link) -> Contact | None:
        """Give the polling thread a contact over this link, unless the dialer is closed."""
        with self._changed:
            if self._is_closed:
                link.close()
                return None
            contact = self.contact = Contact(self._server, link, self._heartbeat_channel)
        self._wake()
        return contact

    def _keep_contact(self, address: Address, contact: Contact) -> Link | None:
        """Check a contact until it is over. Returns the link with a newer login that takes its place."""
        login, began_at, is_refusal_logged, successor = address.login, time.monotonic(), False, None
        self._may_be_full = True
        while not contact.ending and self._await_check():
            try:
                if self._finder.find().name != address.name or (
                    not self._address.sentinels and self._misses_heartbeats(address, contact)
                ):
                    contact.ending, self._moved_at = MOVED, time.monotonic()
                elif (
                    login
                    and login.supersedes(contact.link.credentials, time.monotonic() - began_at)
                    and not self._is_full(contact)
                ):
                    successor, contact.ending = Link(address, self._heartbeat_channel.key), NEW_LOGIN
            except Exception as error:  # Nothing is known to have changed, and the next check may tell.
                if isinstance(error, LoginRefusedError) and not is_refusal_logged:
                    is_refusal_logged = True
                    _user_log.warning(
                        "%s: %s; the open connections stay in use",
                        self.name,
                        error,
                        extra={"event": "redis_login_failed"},
                    )
        self._wake()
        self._wait(self._is_contact_over, None)
        return successor

    def _await_check(self) -> bool:
        """Wait for the next check, which comes at a random time because many transports connect at once. False if the contact is over."""
        least = _SENTINEL_SECONDS if self._address.sentinels else min(_LEAST_PAUSE_SECONDS, self._check_seconds / 2)
        self._wait(self._is_contact_over, least)
        rest = 0.0 if self._address.sentinels else self._check_seconds * SYSTEM_RANDOM.uniform(0.5, 1.5) - least
        if rest and self._wait(lambda: self._is_contact_over() or self._is_check_asked, rest):
            self._wait(self._is_contact_over, SYSTEM_RANDOM.random())
        self._is_check_asked = False
        return not self._is_contact_over()

    def _misses_heartbeats(self, address: Address, contact: Contact) -> bool:
        """Return whether a new connection misses the heartbeats that still come back in the contact."""
        if self._is_full(contact):
            return False
        connection = connect(address)
        try:
            connection.send_command("SUBSCRIBE", self._heartbeat_channel.key)
            connection.read_response()
            # A small server has no connection to spare, so this one does not wait for the next regular heartbeat.
            contact.errand = partial(contact.signal, self._heartbeat_channel)
            self._wake()
            end_count = contact.echo_count + _ECHO_COUNT
            while not self._is_contact_over():
                if connection.can_read(_READ_SECONDS) and connection.read_response()[2] == contact.beat:
                    break
                if contact.echo_count >= end_count:
                    return True
            return False
        finally:
            close(connection)

    def _is_full(self, contact: Contact) -> bool:
        """Return whether the server says that it has no connection to spare, and has not become a replica."""
        if not self._may_be_full:
            return False
        contact.link.replies.clear()
        contact.errand, end_count = partial(contact.link.ask, _INFO), contact.echo_count + 2
        self._wake()
        found = None
        while found is None and contact.echo_count <= end_count:
            if self._wait(self._is_contact_over, _READ_SECONDS):
                return True
            found = _CLIENT_COUNTS.search(bytes(contact.link.replies))
        free_count = int(found[2]) - int(found[1]) if found else _PLENTY_COUNT
        self._may_be_full = free_count < _PLENTY_COUNT
        return free_count <= 0 and found is not None and found[3] == b"master"

    def _wait(self, is_over: Callable[[], bool], seconds: float | None) -> bool:
        with self._changed:
            return self._changed.wait_for(is_over, seconds)

    def _note_problem(self, reason: str, with_traceback: bool = False) -> None:
        """Log why there is no connection, unless the last reason was the same."""
        if not self._is_closed and reason != self.problem:
            self.problem = reason
            _log.warning(
                "%s: %s; trying again", self.name, reason, exc_info=with_traceback, extra={"event": "redis_unreachable"}
            )


def _is_cut_off(link: Link) -> bool:
    """Return whether the server has closed only the connection that listens, as it does if a subscriber is too slow."""
    link.discard_replies()
    return bool(link.listening.problem and not link.publishing.problem)
