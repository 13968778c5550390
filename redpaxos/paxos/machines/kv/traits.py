"""The properties of a command that the store, the leader and the client need before it is executed.

traits_of() has no default case and Traits has no default values, so mypy fails until a new command specifies all its
traits.
"""

from enum import Enum
from typing import assert_never

from msgspec import Struct

from redpaxos.paxos import releases
from redpaxos.paxos.machines.kv import messages as kv


class Feature(Enum):
    """Commands that were introduced together, with the release that they need and a name for error messages."""

    BASIC = releases.FIRST_RELEASE, "the key-value store"
    TTL = releases.TTL_RELEASE, "a time to live"
    RESTORE = releases.TTL_RELEASE, "a restore"
    ADD = releases.CLAIM_RELEASE, "the command Add"
    CLAIM = releases.CLAIM_RELEASE, "the command ClaimFree"
    KEEP_TTL = releases.KEEP_RELEASE, "reading or keeping a key's time to live"
    QUOTA = releases.QUOTA_RELEASE, "a quota"
    EXEMPT = releases.EXEMPT_RELEASE, "scheduling above the quota"
    ID_BOUND = releases.ID_BOUND_RELEASE, "a restore with a bound on ids"

    def __init__(self, release: int, description: str) -> None:
        self.release = release
        self.description = description


# Looking up a member of an Enum is slow, and every put needs this one.
_BASIC = Feature.BASIC
# In a transaction, these writes never return the previous value.
_WITHOUT_PREVIOUS = frozenset((kv.Put, kv.Delete, kv.Expiring, kv.KeepTtl))


class Traits(Struct, frozen=True, gc=False):
    """The traits of one command."""

    feature: Feature  # The newest feature that the command uses.
    written_bytes: int  # The size of its values, without keys. If 0, the size limit applies to the whole command.
    returns_values: bool  # Whether its result may be large.
    is_ephemeral: bool  # Whether it may write an ephemeral key.


def traits_of(command: kv.KeyValueCommand) -> Traits:
    """Return the traits of a command, including those of the commands inside it."""
    if isinstance(command, kv.Put):  # The most frequent command; a class pattern would be slower.
        return Traits(_BASIC, len(command.value), command.previous, command.ephemeral)
    match command:
        case kv.Expiring():
            return _of_wrapped(command.write, Feature.TTL)
        case kv.KeepTtl():
            return _of_wrapped(command.write, Feature.KEEP_TTL)
        case kv.Delete():
            return Traits(_BASIC, written_bytes=0, returns_values=command.previous, is_ephemeral=False)
        case kv.Transaction():
            return _of_transaction(command)
        case kv.Append():
            return Traits(_BASIC, len(command.value), returns_values=False, is_ephemeral=command.ephemeral)
        case kv.CompareAndSet():
            return Traits(_BASIC, len(command.value or b""), returns_values=True, is_ephemeral=command.ephemeral)
        case kv.Get() | kv.Range():
            return Traits(_BASIC, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.GetTtl():
            return Traits(Feature.KEEP_TTL, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.Add():
            return Traits(Feature.ADD, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.ClaimFree():
            return Traits(Feature.CLAIM, written_bytes=0, returns_values=True, is_ephemeral=True)
        case kv.Restore():
            feature = Feature.ID_BOUND if isinstance(command, kv.BoundedRestore) else Feature.RESTORE
            return Traits(feature, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.SetQuota():
            return Traits(Feature.QUOTA, written_bytes=0, returns_values=True, is_ephemeral=False)
        case _:
            assert_never(command)


def _of_wrapped(write: kv.KeyValueCommand, wrapper: Feature) -> Traits:
    inner = traits_of(write)
    feature = inner.feature if inner.feature.release > wrapper.release else wrapper
    return Traits(feature, inner.written_bytes, inner.returns_values, inner.is_ephemeral)


def _of_transaction(transaction: kv.Transaction) -> Traits:
    """Combine the traits of both branches, because either may be executed."""
    feature = Feature.EXEMPT if isinstance(transaction, kv.ExemptTransaction) else _BASIC
    total_bytes = 0
    returns_values = False
    is_ephemeral = False
    for operation in (*transaction.then, *transaction.otherwise):
        part = traits_of(operation)
        if part.feature.release > feature.release:
            feature = part.feature
        total_bytes += part.written_bytes
        is_ephemeral |= part.is_ephemeral
        if part.returns_values and type(operation) not in _WITHOUT_PREVIOUS:
            returns_values = True
    return Traits(feature, total_bytes, returns_values, is_ephemeral)


def features_after(release: int) -> set[Feature]:
    """Return the features that this release lacks."""
    return {feature for feature in Feature if feature.release > max(release, releases.FIRST_RELEASE)}


def written_bytes(body: bytes) -> int:
    """Return the size of the values that an encoded command writes, or 0 if the bytes are not a command."""
    command = kv.decode_command(body)
    return 0 if command is None else traits_of(command).written_bytes
