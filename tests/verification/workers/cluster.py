"""A model of the cluster, with the methods of the client that a consumer uses. Every request takes time."""

from collections import Counter
from functools import partial
from math import inf
from types import SimpleNamespace

from msgspec.structs import replace

from redpaxos.errors import HistoryLostError, NotDoneError, OutcomeUnknownError
from redpaxos.locks.claims import guard_for
from redpaxos.machines.kv.conditions import holds
from redpaxos.machines.kv.consumers import CLAIMS, SHARD_COUNT, SHARED, STREAM_KEYS, shard_of
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.machines.kv.quota import NO_ROOM
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.keys import Branch, Change, Delete, Item, Put, Transaction
from redpaxos.protocol.values import ERASED, Entry
from redpaxos.rpc.refusals import OverQuotaError
from tests.verification.workers.loop import Bell, Process

NAME = "billing"
TTL_SECONDS = 1.0


def _travel(loop):
    """Let a request or its response travel. One in twenty is slow."""
    loop.sleep(loop.rng.uniform(0, 0.05 if loop.rng.random() < 0.05 else 0.004))
    if loop.process.silent_since < inf:
        loop.sleep(0.1)
        raise NotDoneError("no node answers")


class Log:
    def __init__(self, loop):
        self.loop = loop
        self.entries = []
        self.page_count = loop.rng.choice((2, 7, 100))
        self.bells = []  # Those of the readers that wait for an entry.
        self._versions = Counter()

    def append(self, stream):
        revision = len(self.entries) + 1
        self._versions[stream] += 1
        entry = Entry(revision, revision, Ballot(1, "n1"), "", b"0", stream=stream, version=self._versions[stream])
        self.entries.append(entry)
        while self.bells:
            self.bells.pop().ring()
        return self.entries[-1]

    def erase(self, revision):
        self.entries[revision - 1] = replace(self.entries[revision - 1], value=ERASED)

    def first_revision(self, **_):
        return 1

    def end_revision(self, **_):
        return len(self.entries) + 1

    def log_pages(self, start, **selection):
        return _Pages(self, start, **selection)

    def stream_page(self, name, version, limit):
        _travel(self.loop)
        left = [each for each in self.entries if each.stream == name][version - 1 :]
        entries = left[: min(limit, self.page_count)]
        following = version + len(entries) if len(left) > len(entries) else 0
        page = SimpleNamespace(entries=entries, next_position=following, end_revision=self.end_revision())
        _travel(self.loop)
        return page

    def confirmed_selection(self, selection, *_):
        return SimpleNamespace(entries=self.entries[selection.position - 1 :][: selection.limit])


class _Pages:
    def __init__(self, log, start, *, prefix, limit, follow, unwanted_shards=(), shards_by_revision=False, **_):
        def is_wanted(entry):
            shard = entry.revision % SHARD_COUNT if shards_by_revision else shard_of(entry.stream)
            return entry.stream.startswith(prefix) and shard not in unwanted_shards

        self._log, self._position, self._limit, self._follows, self._is_wanted = log, start, limit, follow, is_wanted
        self._bell = Bell(log.loop)
        self.stop = self._bell.ring
        self._is_first = True

    def __next__(self):
        log, start = self._log, self._position
        if self._follows and start == log.end_revision() and not self._is_first:
            log.bells.append(self._bell)
            self._bell.sleep(4.0)
        self._is_first = False
        _travel(log.loop)
        end = log.end_revision()
        self._position = min(end, start + log.page_count)
        entries = list(filter(self._is_wanted, log.entries[start - 1 : self._position - 1]))
        if self._limit is not None and len(entries) >= self._limit:
            del entries[self._limit :]
            self._position = entries[-1].revision + 1
        _travel(log.loop)
        return SimpleNamespace(entries=entries, next_position=self._position, end_revision=end)


class Store:
    """The keys. `on_write` is called after each change."""

    def __init__(self, loop, on_write):
        self.loop = loop
        self.items = {}
        self.revision = 0
        self.room_count = inf  # For the keys of streams.
        self._on_write = on_write
        self._page_count = loop.rng.choice((3, 1000, 1000))
        self._shared_revision = 0
        self._watches = []
        self._changes = []
        self._history_count = loop.rng.choice((5, 10_000))

    def client(self, process):
        """Return a process's KeyValueStore."""
        # Abandoned calls are known by their cluster's ID, so different IDs keep those of the processes apart.
        connection = SimpleNamespace(cluster_id=process.number)
        thread = SimpleNamespace(
            engine=SimpleNamespace(connection=connection, reads=SimpleNamespace(), loop=SimpleNamespace(cancel=None)),
            is_closing=False,
            pause=self.loop.sleep,
            post=lambda *_: None,
            seconds=lambda _: 1e6,
            start=self._watch,
        )
        session = SimpleNamespace(thread=thread)
        return SimpleNamespace(session=session, get=self.get, ls=self._ls, watch=self._changes_of, call=self._call)

    def get(self, key, timeout):
        _travel(self.loop)
        return self.items.get(key)

    def _ls(self, first, timeout, end=None, after=None, limit=1000):
        _travel(self.loop)
        keys = sorted(key for key in self.items if max(first, (after or "") + "\0") <= key < (end or first + "\x7f"))
        items = [self.items[key] for key in keys[: min(limit, self._page_count)]]
        page = SimpleNamespace(items=items, more=len(keys) > len(items), revision=self.revision)
        _travel(self.loop)
        return page

    def _changes_of(self, key, revision, timeout):
        _travel(self.loop)
        if revision < self.revision - self._history_count:
            raise HistoryLostError(revision)
        yield from [each for each in self._changes if each.key == key and each.revision >= revision]

    def _call(self, transaction, timeout):
        _travel(self.loop)
        faults = self.loop.process.faults
        branch = faults.pop()(transaction) if faults else self.execute(transaction)
        try:
            _travel(self.loop)
        except NotDoneError:
            raise OutcomeUnknownError("no node answers", "") from None
        if branch is None:
            raise OverQuotaError(NO_ROOM)
        return branch

    def delay(self, transaction):
        """Give a write an unknown outcome. It may be executed after its client's next writes."""
        self.loop.spawn(partial(self.execute, transaction), Process(-1), self.loop.rng.choice((0, 0.55, 1.5)))
        raise OutcomeUnknownError("the leader has changed", "")

    def execute(self, transaction):
        """Return the result of a transaction, or None if there is no room for it."""
        items = self.items
        if not all(holds(each, items.get(each.key)) for each in transaction.conditions):
            return Branch(succeeded=False, revision=self.revision, results=())
        created = {each.key for each in transaction.then if isinstance(each, Put)} - items.keys()
        new_count = sum(key.startswith(STREAM_KEYS) for key in created)
        if new_count and new_count + sum(key.startswith(STREAM_KEYS) for key in items) > self.room_count:
            return None
        self.revision += 1
        for write in transaction.then:
            if isinstance(write, Put):
                old = items.get(write.key) or Item(write.key, b"", 0, self.revision, 0)
                items[write.key] = replace(old, value=write.value, revision=self.revision, version=old.version + 1)
                self._changes.append(Change(self.revision, write.key, write.value))
            else:
                for key in [key for key in items if key.startswith(write.key)] if write.prefix else [write.key]:
                    items.pop(key, None)
        if any(SHARED in write.key for write in transaction.then):
            self._shared_revision = self.revision
            while self._watches:
                self._notify(self._watches.pop())
        self._on_write()
        return Branch(succeeded=True, revision=self.revision, results=())

    def _watch(self, reply, _function, _engine, _prefix, revision, _timeout):
        if self._shared_revision > revision:
            self._notify(reply)
        else:
            self._watches.append(reply)

    def _notify(self, reply):
        self.loop.spawn(reply.finish, Process(-1), self.loop.rng.choice((0.001, 0.001, 0.2)))


class Claim:
    """A worker's Holding. It ends once its process has been silent for the ttl."""

    def __init__(self, store):
        _travel(store.loop)
        self.token = store.revision + 1
        self.is_released = False  # Whether its worker has left in good order.
        self._store = store
        self._process = store.loop.process
        self._key = f"{CONSUMER_PREFIX}{NAME}{CLAIMS}{self.token:06}"
        store.execute(Transaction((), (Put(self._key, b"worker"),), ()))
        self.guard = guard_for(store.items[self._key])

    @property
    def exists(self):
        return self._key in self._store.items

    def sure_until(self):
        return min(self._store.loop.now, self._process.silent_since) + TTL_SECONDS if self.exists else 0.0

    def holds(self, timeout):
        return self._store.get(self._key, timeout) is not None

    def release(self, timeout):
        self.is_released = True

    def give_up(self):
        if self.exists:
            self._store.execute(Transaction((), (Delete(self._key),), ()))
