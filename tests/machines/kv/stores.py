"""Key-value stores that a test drives command by command."""

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.machines.port import Waiter
from redpaxos.protocol.messages.keys import (
    Changed,
    Changes,
    ClaimFree,
    Free,
    KeyValueCommand,
    KeyValueQuestion,
    KeyValueResult,
    Put,
    Transaction,
    decode_result,
    encode,
)
from redpaxos.protocol.store.formats import RELEASE


def new_store(*history_limits, release=RELEASE, **named_limits):
    """Return the key-value store of a log that has reached this release."""
    store = KeyValue(*history_limits, **named_limits)
    store.turn_to(release)
    return store


class Store:
    """A store that takes and returns structs instead of bytes."""

    def __init__(self, history_count: int = 100, history_bytes: int = 10_000_000, release: int = RELEASE) -> None:
        self.machine = new_store(history_count, history_bytes, release=release)

    def do(self, command: KeyValueCommand) -> KeyValueResult:
        return decode_result(self.machine.execute(encode(command)))

    def ask(self, question: KeyValueQuestion) -> KeyValueResult:
        return decode_result(self.machine.query(encode(question)))

    def changes(self, first: int, prefix: str = "", skip: int = 0, limit: int = 1000) -> Changed:
        found = self.ask(Changes(prefix, first, skip, limit))
        assert isinstance(found, Changed)
        return found


def filled(*keys: str) -> Store:
    """Return a store in which each of these keys has itself as its value."""
    store = Store()
    for key in keys:
        store.do(Put(key, key.encode()))
    return store


class UpgradedStore(Store):
    """A store with these keys, in session 1."""

    def __init__(self, *keys, history_count=100):
        super().__init__(history_count)
        self.machine.enter_session(1)
        self.registry = self.machine.watched()
        self.put(*keys)

    def put(self, *keys):
        for key in keys:
            self.do(Put(key, b""))

    def claim(self, *arguments, **options):
        return [one.item.key for one in self.do(ClaimFree(Free(*arguments, **options))).keys]

    def wait_for(self, question, count=1):
        """Return waiters that have been called once and found nothing."""
        waiters = [self.registry.waiter(encode(question)) for _ in range(count)]
        assert not any(waiter() for waiter in waiters)
        return waiters


class WatchedStore(KeyValue):
    """A store with a registry for watches."""

    def __init__(self, history_count: int = 100) -> None:
        super().__init__(history_count)
        self.turn_to(RELEASE)
        self.registry = self.watched()

    def put(self, *keys: str) -> None:
        """Write all of these keys at one revision."""
        self.execute(encode(Transaction((), tuple(Put(key, b"") for key in keys), ())))

    def wait_for(self, prefix: str, revision: int, skip: int = 0, limit: int = 1000) -> Waiter:
        """Return a watch that has been called once and found nothing."""
        waiter = self.registry.waiter(encode(Changes(prefix, revision, skip, limit)))
        assert waiter() == b""
        return waiter


def decoded(answer: bytes) -> Changed:
    found = decode_result(answer)
    assert isinstance(found, Changed)
    return found
