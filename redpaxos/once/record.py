"""Store a job's record, which either says that a caller has started the job, or holds the job's result.

A job that has not started has no record. Each job has the lock `once/KEY`, and its record is JSON under the key
`once/KEY`. Only the lock holder writes the record, and only if the record is unchanged since it was read. A KEY that is
not a valid lock name is replaced by a prefix and a digest.

Some calls had a different KEY in release 3 (keys.py). Such a call also reads the record under that KEY, or a finished
job would run again.

The lock is managed by a Holding (locks/holding.py), which has a `token` only while the lock is held.
"""

import re
import reprlib
import time
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from typing import Literal, cast

import msgspec

from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.kv import Branch, Condition, Delete, Expiring, Found, Get, Item, Operation, Put, Subject
from redpaxos.locks.callers import Block, ends_block
from redpaxos.locks.claims import NAME_LENGTH, ClaimQueue
from redpaxos.locks.holding import Holding
from redpaxos.rpc.futures import CLIENT_TIMEOUT, FOREVER_SECONDS, can_wait

RECORD_PREFIX = "once/"

# Release 3 put NaN into the record of a Celery task, which is then not valid JSON.
_WITH_ANY_RESULT = re.compile(rb'\{"state":"done","token":(\d+),"result":(.+)\}')


class JobRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """The stored record of a job."""

    state: Literal["started", "done"]
    token: int  # The token of the caller that started the job.
    result: msgspec.Raw = msgspec.Raw()  # Plain JSON. Empty until the job is done, and if the result has no such form.
    why_not_stored: str = ""
    exact: str = ""  # The result in its exact form, if plain JSON changes it.
    message: str = ""  # The id of the Celery message whose delivery did the job.
    at_ms: int = 0  # Unix time of the start or the end, by the worker's clock. Releases up to 5 omit it.

    @property
    def has_result(self) -> bool:
        """Whether the result is stored in any form."""
        return bool(self.result or self.exact)


def now_ms() -> int:
    """Return the Unix time in milliseconds. Unlike a float it has a fixed length, so a record never grows."""
    return int(time.time() * 1000)


def key_of_record(key: str) -> str:
    """Return the key in the cluster for a job's key, which may have any length and any characters."""
    whole = f"{RECORD_PREFIX}{key}"
    printable = whole.encode(errors="replace").decode()
    if printable == whole and len(_name_of_lock(whole)) <= NAME_LENGTH:
        return whole
    # The prefix helps people who list the keys, and the digest keeps the keys unique.
    return f"{printable[:100]}#{sha256(whole.encode(errors='surrogatepass')).hexdigest()}"


def _name_of_lock(key: str) -> str:
    return key.replace("/#", "/%23")  # Lock names cannot contain "/#". A collision only makes jobs wait for each other.


class LockedRecord:
    """One caller's handle on a job's record and lock. Leaving a `with` always releases the lock."""

    def __init__(self, client: Client, keys: Iterable[str], ttl: float) -> None:
        """`keys` contains the job's key, followed by its release 3 key if that differs."""
        self._keys = list(dict.fromkeys(map(key_of_record, keys)))
        self.key = self._keys[0]
        self._store = client._store(ttl)  # noqa: SLF001 - a part of the client.
        self._holding = self._new_holding()  # The latest acquisition. It may be released, or not yet started.
        self.known: JobRecord | None = None  # The record as this caller last read or wrote it.
        self._values = dict.fromkeys(self._keys, b"")  # The bytes under each key; empty if absent.
        self._client = client
        self.may_block = True  # False in an asyncio task, whose thread must not block when the `with` exits.
        self.where = self._store.session.thread.where  # The cluster and its servers, for errors.

    def __enter__(self) -> None:
        Block.of(self).end = self._give_up  # Called even if a signal prevents `__exit__` from running.

    @ends_block
    def __exit__(
        self, kind: object, error: BaseException | None, traceback: object, *, block: Block | None = None
    ) -> None:
        if error is not None and self.may_block:
            self._holding.leave(error)  # Releases the lock, and may wait briefly for the cluster.
        self._give_up()

    @property
    def token(self) -> int:
        """The fencing token, or 0 unless the lock is held."""
        return self._holding.token

    @property
    def stored_keys(self) -> list[str]:
        """The job's keys that had a record when this caller last read or wrote them."""
        return [key for key, value in self._values.items() if value]

    @property
    def is_forked(self) -> bool:
        """Whether this object is a copy in a child process that was forked by the job."""
        return self._store.session.thread.is_forked

    def read(self) -> None:
        """Read the record, which needs no lock."""
        self._learn_from([self._client.kv.get(key) for key in self._keys])

    def is_unchanged(self) -> bool:
        """Return whether the lock is held and the stored record equals `known`. Updates `known` if it differs."""
        return self._if_unchanged([])

    def replace(self, record: JobRecord | None, ttl: float | None = None) -> bool:
        """Write or delete the record if the lock is held and the stored record equals `known`.

        Returns True on success. On failure, this updates `known`, or detects that the lock is lost. The call blocks
        while the cluster is unreachable.
        """
        value = msgspec.json.encode(record) if record else b""
        superseded = [Delete(key) for key in self.stored_keys if key != self.key]
        if not self._if_unchanged([_write_of(self.key, value, ttl), *superseded]):
            return False
        self.known = record
        self._values = dict.fromkeys(self._keys, b"") | {self.key: value}
        return True

    def acquire(self, wait: float) -> bool:
        """Wait up to `wait` seconds for the lock unless this caller already holds it. Return whether it is held."""
        if not self.token:
            self._holding = self._new_holding()
            if not self._holding.acquire(min(wait, FOREVER_SECONDS), self._store.seconds(CLIENT_TIMEOUT)):
                return False
            self._holding.is_in_block = True  # A `with` will release it.
        return bool(self.token)

    def acquire_again(self) -> None:
        """Reacquire the lock if it was lost. This blocks while the cluster is unreachable."""
        while not self.token:
            with suppress(NotDoneError):
                self.acquire(FOREVER_SECONDS)
            self._check_waiting()

    def release(self) -> None:
        """Release the lock, if it is held."""
        if self.token:
            with suppress(RedpaxosError):  # The lock was lost, or is free after its ttl at the latest.
                self._holding.release(self._store.seconds(CLIENT_TIMEOUT))

    def _new_holding(self) -> Holding:
        line = ClaimQueue(self._store, _name_of_lock(self.key)).line
        return Holding(self._store.session, line, f"the lock of {self.key!r}")

    def _give_up(self) -> None:
        """Release the lock without waiting for the cluster, which is safe even in a finalizer."""
        self._holding.give_up()

    def _if_unchanged(self, writes: list[Operation]) -> bool:
        """Execute the writes if the lock is held and the stored record equals `known`.

        Returns True on success. On failure, this updates `known`. If the record turns out to be unchanged, the lock was
        lost, and this caller releases the lock.
        """
        conditions = [self._holding.guard]
        # A missing key compares equal to the empty value.
        conditions += (Condition(key, Subject.VALUE, "=", value) for key, value in self._values.items())
        outcome = self._until_answered(conditions, writes)
        if not outcome.succeeded:
            before = self._values
            # Each result is the Get of one key, and has one item or none.
            self._learn_from([next(iter(cast(Found, found).items), None) for found in outcome.results])
            if self._values == before:
                self.release()  # The record is unchanged, so the lock's guard must have failed.
        return outcome.succeeded

    def _until_answered(self, conditions: list[Condition], writes: list[Operation]) -> Branch:
        """Retry the transaction until the cluster responds.

        If a condition fails, the response has the stored records.
        """
        while True:
            # Retrying is safe: if an earlier attempt changed the record, the conditions fail.
            with suppress(NotDoneError, OutcomeUnknownError):
                return self._client.kv.txn(conditions, writes, [Get(key) for key in self._keys])
            self._check_waiting()

    def _check_waiting(self) -> None:
        """Raise OutcomeUnknownError if no response from the cluster can arrive, so that waiting is pointless."""
        connection = self._store.session.thread.engine.connection
        if connection.other_cluster is not None:  # Only another cluster of the same name answers.
            raise connection.unknown_outcome(f"the state of job {self.key!r} is unknown")
        if not can_wait():
            raise OutcomeUnknownError(
                f"the state of job {self.key!r} is unknown, because no answer can arrive here", request_id=""
            )
        if self._store.session.thread.is_closed:
            raise OutcomeUnknownError(
                f"the state of job {self.key!r} is unknown, because the client was closed", request_id=""
            )

    def _learn_from(self, items: list[Item | None]) -> None:
        """Set `known` from the records under the job's keys.

        If the records differ, prefer a finished job, and then the later start.
        """
        records = [decode_record(item) for item in items if item]
        self.known = max(
            records, key=lambda record: (record.state == "done", record.has_result, record.token), default=None
        )
        self._values = {key: item.value if item else b"" for key, item in zip(self._keys, items, strict=True)}


def _write_of(key: str, value: bytes, ttl: float | None) -> Operation:
    """Return the operation that stores the value for `ttl` seconds or forever. An empty value deletes the key."""
    if not value:
        return Delete(key)
    put = Put(key, value)
    return put if ttl is None else Expiring(put, ttl)


def decode_record(item: Item) -> JobRecord:
    """Decode the record in a key. Raises RejectedError if another program wrote the value."""
    with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return msgspec.json.decode(item.value, type=JobRecord)
    if done := _WITH_ANY_RESULT.fullmatch(item.value):  # A release 3 record that is not valid JSON.
        return JobRecord("done", int(done[1]), msgspec.Raw(done[2]))
    found = reprlib.repr(item.value)
    raise RejectedError(f"the key {item.key!r} has a value that `once` did not write, {found}: choose another key")
