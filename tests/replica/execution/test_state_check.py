"""Corruption of any key or class in memory is detected, and never reaches a snapshot or a backup."""

import random

import pytest
from msgspec.msgpack import encode as pack
from msgspec.structs import replace

from redpaxos.classes.changes import CallOutcome, Edit
from redpaxos.classes.stored import StoredClass
from redpaxos.machines.kv import snapshot, store
from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.errors import DamagedStateError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Add, Delete, Expiring, Put, Restore, SavedKey, encode
from redpaxos.protocol.messages.local import HEARTBEAT, Expired
from redpaxos.protocol.releases import CHECKSUM_RELEASE
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.replica.execution import state_check
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshots import SAVE
from redpaxos.replica.execution.state_check import CHECK_STATE, StateCheck
from tests.helpers.node_context import SETTINGS, context, empty_store, started

PAUSE_MILLISECONDS = round(10_000 * SETTINGS.audit_seconds)


class Accounts:
    balances: dict[str, int]

    def __init__(self):
        self.balances = {}

    def balance(self, name: str) -> int:
        return self.balances[name]


def execute(keys, *commands):
    for command in commands:
        keys.execute(encode(command))


def filled(release=RELEASE):
    keys = KeyValue()
    keys.turn_to(release)
    execute(keys, Expiring(Put("account", b"1000"), 60), *(Put(f"key/{number}", b"v") for number in range(30)))
    return keys


def restored(keys, release=RELEASE):
    copy = KeyValue()
    copy.turn_to(release)
    copy.restore(keys.snapshot())
    return copy


def damage_item(**fields):
    def damage(keys):
        keys.quota.items.by_key["account"] = replace(keys.quota.items.by_key["account"], **fields)

    return damage


def damage_lifetime(keys):
    keys.lifetimes.by_key["account"] = replace(keys.lifetimes.by_key["account"], milliseconds=1)


def damage_and_overwrite(keys):
    damage_item(value=b"9000")(keys)
    execute(keys, Add("account", 1))


every_damage = pytest.mark.parametrize(
    "damage",
    [
        damage_item(value=b"9000"),
        damage_item(key="acbount"),
        damage_item(revision=3),
        damage_item(created=3),
        damage_item(version=3),
        damage_item(session=1),
        damage_lifetime,
        damage_and_overwrite,
    ],
    ids=["value", "key", "revision", "created", "version", "owner", "ttl", "overwritten"],
)


class Stage:
    """A replica with keys and a class, and its background check."""

    def __init__(self):
        self.time = CycleTime()
        self.keys = filled()
        self.accounts = StoredClass(Accounts())
        edits = pack([Edit("balances", [], {b"ann": b"1"})])
        self.accounts.apply(pack(CallOutcome(self.accounts.version, edits, b"")))
        self.replica = Replica(LOG, empty_store(), {KEY_VALUE: self.keys, "accounts": self.accounts})
        self.check = StateCheck(context(time=self.time), self.replica)

    def expire(self, timer):
        return self.check.handle("p1", Expired(timer))

    def assert_saves_nothing(self):
        """Assert that a snapshot fails before its last part, and is not continued."""
        parts = [*self.replica.begin_saving().save]

        def save_rest():
            while more := self.replica.handle("p1", Expired(SAVE)).save:
                parts.extend(more)

        with pytest.raises(DamagedStateError):
            save_rest()
        save_rest()
        assert not any(part.digest for part in parts)


@every_damage
def test_an_idle_replica_finds_damage_in_its_next_scan(damage):
    stage = Stage()
    assert stage.expire(HEARTBEAT) == NOTHING
    damage(stage.keys)
    stage.time.milliseconds += PAUSE_MILLISECONDS - 1
    assert stage.expire(HEARTBEAT) == NOTHING
    stage.time.milliseconds += 1
    with pytest.raises(DamagedStateError, match=r"state is damaged in memory: .* A restart rebuilds it"):
        stage.expire(HEARTBEAT)
    assert stage.replica.state_checked_at_milliseconds == 0


def test_damage_to_the_index_is_found():
    stage = Stage()
    stage.keys.quota.items.by_key["acbount"] = stage.keys.quota.items.by_key.pop("account")
    with pytest.raises(DamagedStateError, match="index"):
        stage.expire(HEARTBEAT)


def test_damage_to_a_class_is_found_and_not_saved():
    stage = Stage()
    stage.accounts._tables["balances"][b"ann"] = b"9"  # noqa: SLF001 - this is the fault.
    with pytest.raises(DamagedStateError, match="replicated class"):
        stage.expire(HEARTBEAT)
    stage.assert_saves_nothing()


def test_a_scan_continues_in_slices_while_keys_change(monkeypatch):
    monkeypatch.setattr(state_check, "_SLICE_BYTES", 4000)
    stage = Stage()
    assert stage.expire("another timer") == NOTHING
    effects = stage.expire(HEARTBEAT)
    while CHECK_STATE in started(effects):
        assert stage.replica.state_checked_at_milliseconds is None
        assert stage.expire(HEARTBEAT) == NOTHING
        execute(stage.keys, Put("account", b"1"), Delete("key/", prefix=True), Put("key/1", b"new"))
        stage.time.milliseconds += 50
        effects = stage.expire(CHECK_STATE)
    assert stage.replica.state_checked_at_milliseconds == 150


@every_damage
def test_a_damaged_state_completes_no_snapshot(damage):
    stage = Stage()
    damage(stage.keys)
    stage.assert_saves_nothing()


@every_damage
def test_a_damaged_state_completes_no_backup(damage, monkeypatch):
    monkeypatch.setattr(snapshot, "PAGE_COUNT", 20)
    keys = filled()
    damage(keys)
    frozen = keys.freeze(0)
    with pytest.raises(DamagedStateError):
        list(map(frozen.page, (0, 20)))


def test_the_pages_of_a_backup_may_be_read_again(monkeypatch):
    monkeypatch.setattr(snapshot, "PAGE_COUNT", 10)
    frozen = filled().freeze(0)
    assert [frozen.page(position)[1] for position in (0, 10, 0, 10, 20, 30, 30, 31)] == [10, 20, 10, 20, 30, 31, 31, 31]


@pytest.mark.parametrize(("release", "is_covered"), [(CHECKSUM_RELEASE - 1, False), (CHECKSUM_RELEASE, True)])
@pytest.mark.parametrize("other", [Expiring(Put("old", b"2"), 90), Expiring(Put("old", b"1"), 80)])
def test_a_digest_covers_old_writes_and_lifetimes_only_after_the_upgrade(monkeypatch, release, is_covered, other):
    monkeypatch.setattr(store, "_DIGESTED_COUNT", 1)
    digests = set()
    for write in (Expiring(Put("old", b"1"), 90), other):
        keys = filled(CHECKSUM_RELEASE - 1)
        execute(keys, write, Put("new", b""))
        keys.turn_to(release)
        digests.add(keys.digest())
    assert len(digests) == 1 + is_covered


def test_keys_from_a_backup_match_their_checksum():
    keys = KeyValue()
    keys.turn_to(CHECKSUM_RELEASE)
    pieces = (SavedKey("large", b"first", 1, 1, 1, 5000), SavedKey("large", b"second", 1, 1, 1, 0))
    execute(keys, Restore(backup="b", step=0, revision=1, keys=pieces, is_last=True))
    assert len(list(keys.verify())) == 2
    assert restored(keys).digest() == keys.digest()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_replicas_agree_whatever_their_batches_garbage_and_restarts(seed):
    chance = random.Random(seed)
    release = CHECKSUM_RELEASE - 1
    steady = filled(release)
    restarted = filled(release)
    for step in range(40):
        puts = [Put(f"key/{chance.randrange(99)}", chance.randbytes(3)) for _ in range(chance.choice((2, 60)))]
        last = chance.choice((Delete("key/", prefix=True), Delete("key/1"), Expiring(puts[0], 0.002)))
        steady.execute_some([encode(command) for command in (*puts, last)])
        execute(restarted, *puts, last)
        if step % 10 == 9:
            release = CHECKSUM_RELEASE
        for keys in (steady, restarted):
            keys.tick(keys.revision, step)
            keys.turn_to(release)
            list(keys.verify())
        assert steady.digest() == restarted.digest()
        restarted = restored(restarted, release)


def test_garbage_at_the_upgrade_does_not_count():
    stores = [filled(CHECKSUM_RELEASE - 1) for _ in range(2)]
    for keys in stores:
        execute(keys, Delete("key/", prefix=True))
    stores[0].free_leftovers(30)
    assert stores[1].leftover_count()
    for keys in stores:
        keys.turn_to(CHECKSUM_RELEASE)
    assert stores[0].digest() == stores[1].digest()
