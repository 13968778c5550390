"""The properties of a command that the store, the leader and the client need before it is executed.

traits_of() has no default case and Traits has no default values, so mypy fails until a new command specifies all its
traits.
"""

from typing import assert_never

from msgspec import Struct

from redpaxos.protocol import releases
from redpaxos.protocol.messages import keys as kv

# In a transaction, these writes never return the previous value.
_WITHOUT_PREVIOUS = frozenset((kv.Put, kv.Delete, kv.Expiring, kv.KeepTtl))


class Traits(Struct, frozen=True, gc=False):
    """The traits of one command."""

    release: int  # The first release that has the command, and all commands inside it.
    written_bytes: int  # The size of its values, without keys. If 0, the size limit applies to the whole command.
    returns_values: bool  # Whether its result may be large.
    is_ephemeral: bool  # Whether it may write an ephemeral key.


def traits_of(command: kv.KeyValueCommand) -> Traits:
    """Return the traits of a command, including those of the commands inside it."""
    if isinstance(command, kv.Put):  # The most frequent command; a class pattern would be slower.
        return Traits(releases.FIRST_RELEASE, len(command.value), command.previous, command.ephemeral)
    match command:
        case kv.Expiring():
            return _of_wrapped(command.write, releases.TTL_RELEASE)
        case kv.KeepTtl():
            return _of_wrapped(command.write, releases.KEEP_RELEASE)
        case kv.Delete():
            return Traits(releases.FIRST_RELEASE, written_bytes=0, returns_values=command.previous, is_ephemeral=False)
        case kv.Transaction():
            return _of_transaction(command)
        case kv.Append():
            return Traits(
                releases.FIRST_RELEASE, len(command.value), returns_values=False, is_ephemeral=command.ephemeral
            )
        case kv.CompareAndSet():
            return Traits(
                releases.FIRST_RELEASE, len(command.value or b""), returns_values=True, is_ephemeral=command.ephemeral
            )
        case kv.Get() | kv.Range():
            return Traits(releases.FIRST_RELEASE, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.GetTtl():
            return Traits(releases.KEEP_RELEASE, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.Add():
            return Traits(releases.CLAIM_RELEASE, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.ClaimFree():
            return Traits(releases.CLAIM_RELEASE, written_bytes=0, returns_values=True, is_ephemeral=True)
        case kv.Restore():
            release = releases.ID_BOUND_RELEASE if isinstance(command, kv.BoundedRestore) else releases.TTL_RELEASE
            return Traits(release, written_bytes=0, returns_values=True, is_ephemeral=False)
        case kv.SetQuota():
            return Traits(releases.QUOTA_RELEASE, written_bytes=0, returns_values=True, is_ephemeral=False)
        case _:
            assert_never(command)


def _of_wrapped(write: kv.KeyValueCommand, release: int) -> Traits:
    inner = traits_of(write)
    return Traits(max(inner.release, release), inner.written_bytes, inner.returns_values, inner.is_ephemeral)


def _of_transaction(transaction: kv.Transaction) -> Traits:
    """Combine the traits of both branches, because either may be executed."""
    release = releases.EXEMPT_RELEASE if isinstance(transaction, kv.ExemptTransaction) else releases.FIRST_RELEASE
    total_bytes = 0
    returns_values = False
    is_ephemeral = False
    for operation in (*transaction.then, *transaction.otherwise):
        part = traits_of(operation)
        release = max(release, part.release)
        total_bytes += part.written_bytes
        is_ephemeral |= part.is_ephemeral
        if part.returns_values and type(operation) not in _WITHOUT_PREVIOUS:
            returns_values = True
    return Traits(release, total_bytes, returns_values, is_ephemeral)


def written_bytes(body: bytes) -> int:
    """Return the size of the values that an encoded command writes, or 0 if the bytes are not a command."""
    command = kv.decode_command(body)
    return 0 if command is None else traits_of(command).written_bytes
