"""Hold what all calls of a client share, its connection and its sessions, and close them."""

import itertools
import secrets
import threading
from typing import Self
from weakref import finalize

from redpaxos.errors import RejectedError
from redpaxos.kv import KeyValueStore
from redpaxos.paxos.settings import CALL_SETTINGS, CallSettings
from redpaxos.rpc.connection import LOCATED, Connection
from redpaxos.rpc.futures import TIMEOUT_SECONDS, checked_seconds
from redpaxos.rpc.leader_cache import LeaderCache
from redpaxos.rpc.log_reader import LogReader
from redpaxos.rpc.queries import QueryClient
from redpaxos.rpc.request_runner import RequestRunner
from redpaxos.rpc.session import Session
from redpaxos.rpc.shutdown import close_all, close_unreferenced, interrupts_a_call
from redpaxos.transport.base import Transport

_LONGEST_TTL_SECONDS = 24 * 60 * 60


class BaseClient:
    """A client's connection and sessions."""

    def __init__(
        self, transport: Transport, cluster: str, *, secret: bytes = b"", node: str = "", timeout: float = TIMEOUT_SECONDS
    ) -> None:
        self._connection = Connection(transport, cluster, secret, timeout)
        self._node = node  # The only node to ask; empty for any node.
        self._leader_cache = LeaderCache(node)
        self._connection.attach(self._leader_cache, LOCATED)
        self._attempts = itertools.count(secrets.randbits(48))
        self._unknown_outcomes: dict[tuple[str, str], None] = {}  # Requests with an unknown outcome, by group and id.
        self._ended = threading.Event()  # Set when the client is closed, so that no pause and no request outlives it.
        self._kv: KeyValueStore | None = None
        self._sessions: dict[float, Session] = {}  # By the seconds after which they expire.
        self._log_reader = LogReader(self._connection, node)
        self._query_client = QueryClient(self._connection, self._attempts)
        self._runner = RequestRunner(self._connection, self._leader_cache, self._ended)
        self._lock = threading.Lock()
        self._finalizer = finalize(self._query_client, close_unreferenced, self._connection, self._sessions)
        self._finalizer.atexit = False  # When the interpreter ends, everything ends with it.

    @property
    def name(self) -> str:
        """Return the name by which the nodes know this client."""
        return self._connection.name

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the client and its transport; idempotent.

        - Requests under way end at once, with NotDoneError or OutcomeUnknownError. Later requests raise NotDoneError.
        - It first waits for releases of locks with `confirm_release=False`, each at most the client's `timeout` from its beginning.
        - In a forked process this does nothing, because the transport belongs to the parent.
        - In a signal handler that interrupted a call of a client, this returns at once. The client closes once that call goes on.
        """
        if self._connection.is_forked:
            return
        if interrupts_a_call():
            threading.Thread(target=self.close, name="redpaxos-close").start()
            return
        for prepare in list(self._connection.before_close):
            prepare()
        with self._lock:
            self._ended.set()
            sessions = list(self._sessions.values())
        self._finalizer.detach()
        close_all(self._connection, sessions)

    def _machines(self) -> tuple[Session, QueryClient]:
        """Return the session and the query client through which this client uses the state machines."""
        return self._session(CALL_SETTINGS.expiry_seconds), self._query_client

    def _session(self, expiry_seconds: float) -> Session:
        """Return the session that expires when the cluster has not heard from this client for so long."""
        self._connection.check_process()
        if not 0 < checked_seconds("ttl", expiry_seconds) <= _LONGEST_TTL_SECONDS:
            raise RejectedError(f"ttl is a number of seconds above 0, at most a day, found {expiry_seconds}")
        with self._lock:
            if expiry_seconds not in self._sessions:
                self._sessions[expiry_seconds] = Session(self._connection, self._attempts, CallSettings(expiry_seconds=expiry_seconds))
            session, ended = self._sessions[expiry_seconds], self._ended.is_set()
        if ended:
            session.close()
        return session

    def _store(self, ttl: float) -> KeyValueStore:
        """Return the key-value store, with the session whose ephemeral keys last for `ttl` seconds."""
        return KeyValueStore(self._session(ttl), self._query_client)
