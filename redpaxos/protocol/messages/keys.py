"""The commands, queries and results of the key-value store, as structs encoded with MessagePack.

Replicas execute each command once, in log order, and answer queries from their current state. A command with unknown
fields is rejected. The decoder would skip those fields recursively, so replicas with different recursion limits could
disagree on whether the command is valid.
"""

from datetime import timedelta
from enum import IntEnum
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from redpaxos.protocol.ballot import Revision, Slot

KEY_LENGTH = 1024
_NUMBER_LENGTH = 16
Key = Annotated[str, Meta(max_length=KEY_LENGTH)]
KEY_VALUE = "kv"
"""The machine's name in operations and queries."""

PAGE_COUNT = 1000
PAGE_BYTES = 256 * 1024
"""A page ends after this many items, or after about this many bytes."""
OPERATION_COUNT = 128
"""A transaction has at most this many conditions, and this many operations in each of its two lists."""
LOCK_MARK = "/#"
"""A claim to a lock is a key that ends with this text and a revision."""
CLAIM_MARK = "/claim/"
"""A claim is a key that consists of the claimed key, this text and a revision."""
CLAIMABLE_LENGTH = KEY_LENGTH - _NUMBER_LENGTH - len(CLAIM_MARK)
"""Longer keys cannot be claimed, because the claim would exceed the key length limit."""
AMOUNT_LIMIT = 2**63
"""The amount of an Add lies between this number and its negative."""
LONGEST_TTL_SECONDS = 100 * 365 * 24 * 60 * 60


class Item(Struct, frozen=True, array_like=True, gc=False):
    """A key with its value.

    `created` and `revision` are the revisions of the key's first and latest write. `version` counts the key's writes.

    `session` is the session that owns an ephemeral key, and 0 for any other key.

    >>> _ = cluster.kv.put("colour", "blue")
    >>> cluster.kv.get("colour")
    Item(key='colour', value=b'blue', revision=1, created=1, version=1, session=0)
    """

    key: str
    value: bytes
    revision: int
    created: int
    version: int
    session: int = 0


# ---- commands --------------------------------------------------------------------------------------------------------


class Put(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True, gc=False):
    """Write a value.

    With `previous`, the result includes the key's previous item. In a transaction it does not, so put a Get before the
    write. An `ephemeral` key is deleted when this session ends.

    >>> cluster.kv.submit(Put("colour", b"blue")).result()
    Written(revision=1, previous=None)
    """

    key: Key
    value: bytes
    previous: bool = False
    ephemeral: bool = False


class Append(Struct, frozen=True, array_like=True, tag=8, forbid_unknown_fields=True, gc=False):
    """Write a value under a new key, which appended_key() returns.

    Keys with the same prefix sort in the order in which they were written.

    `ephemeral` works as in Put.

    >>> written = cluster.kv.submit(Append("jobs/", b"print")).result()
    >>> appended_key("jobs/", written.revision)
    'jobs/0000000000000001'
    """

    prefix: Annotated[str, Meta(max_length=KEY_LENGTH - _NUMBER_LENGTH)]
    value: bytes
    ephemeral: bool = False


class Delete(Struct, frozen=True, array_like=True, tag=2, forbid_unknown_fields=True, gc=False):
    """Remove a key, or with `prefix` every key that begins with it.

    With `previous`, the result of deleting a single key includes its previous item, except in a transaction.

    >>> cluster.kv.txn([], [Put("jobs/1", b"print"), Delete("jobs/", prefix=True)]).results[1]
    Deleted(revision=1, count=1, previous=None)
    """

    key: Key
    prefix: bool = False
    previous: bool = False


class CompareAndSet(Struct, frozen=True, array_like=True, tag=3, forbid_unknown_fields=True, gc=False):
    """Write a value if the key has this revision, which is 0 for a missing key.

    A value of None deletes the key. `ephemeral` works as in Put.

    >>> cluster.kv.submit(CompareAndSet("colour", 7, b"red")).result()
    Refused(current=None)
    """

    key: Key
    revision: int
    value: bytes | None
    ephemeral: bool = False


class Expiring(Struct, frozen=True, array_like=True, tag=9, forbid_unknown_fields=True, gc=False):
    """Execute a write, and remove its key after `ttl` seconds unless it is written again.

    In a transaction, the write must be a Put or an Append.

    >>> cluster.kv.txn([], [Expiring(Put("offer", b"5 %"), ttl=3600)]).succeeded
    True
    """

    write: Put | Append | CompareAndSet
    ttl: Annotated[float, Meta(gt=0, le=LONGEST_TTL_SECONDS)]

    if TYPE_CHECKING:  # pragma: no cover - the client converts a timedelta, so replicas see only seconds.

        def __init__(self, write: Put | Append | CompareAndSet, ttl: float | timedelta) -> None: ...


class KeepTtl(Struct, frozen=True, array_like=True, tag=15, forbid_unknown_fields=True, gc=False):
    """Execute a write without changing when its key expires.

    If the key is missing or has no time to live, the written key never expires. In a transaction, the write must be a
    Put.

    >>> _ = cluster.kv.put("offer", "5 %", ttl=3600)
    >>> cluster.kv.txn([], [KeepTtl(Put("offer", b"7 %")), GetTtl("offer")]).results[1].ttl <= 3600
    True
    """

    write: Put | CompareAndSet


class Subject(IntEnum):
    """The property of a key that a condition compares."""

    VALUE = 0
    REVISION = 1
    VERSION = 2


Relation = Literal["=", "!=", "<", ">"]


class Condition(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """A comparison of a key's value, revision or version with `operand`.

    A missing key has the value b"", revision 0 and version 0.

    >>> is_new = Condition("colour", Subject.VERSION, "=", 0)
    >>> [cluster.kv.txn([is_new], [Put("colour", b"blue")]).succeeded for _ in range(2)]
    [True, False]
    """

    key: Key
    subject: Subject
    relation: Relation
    operand: int | bytes


class Get(Struct, frozen=True, array_like=True, tag=4, forbid_unknown_fields=True, gc=False):
    """Read a key.

    >>> cluster.kv.submit(Get("colour")).result()
    Found(items=(), revision=0, more=False)
    """

    key: Key


class GetTtl(Struct, frozen=True, array_like=True, tag=16, forbid_unknown_fields=True, gc=False):
    """Read a key and its remaining time to live.

    >>> cluster.kv.submit(GetTtl("offer")).result()
    TimeLeft(items=(), revision=0, more=False, ttl=None)
    """

    key: Key


class Range(Struct, frozen=True, array_like=True, tag=5, forbid_unknown_fields=True, gc=False):
    """Read at most `limit` keys from `first` up to, not including, `end`.

    Without `end`, the keys that begin with `first` are read.
    With `after`, only keys after that one are read. With `descending`, the last key comes first.

    >>> branch = cluster.kv.txn([], [Put("a", b"1"), Put("b", b"2"), Range("a", end="b")])
    >>> [item.key for item in branch.results[2].items]
    ['a']
    """

    first: Key
    end: Key | None = None
    after: Key | None = None
    limit: int = PAGE_COUNT
    descending: bool = False


Operation = Put | Append | Delete | Get | Range | Expiring | KeepTtl | GetTtl
"""The operations allowed in a transaction."""
Operations = Annotated[tuple[Operation, ...], Meta(max_length=OPERATION_COUNT)]


class Transaction(Struct, frozen=True, array_like=True, tag=6, forbid_unknown_fields=True, gc=False):
    """Execute `then` if all conditions hold, and `otherwise` if not.

    >>> cluster.kv.submit(Transaction((), (Put("colour", b"blue"),), ())).result()
    Branch(succeeded=True, revision=1, results=(Written(revision=1, previous=None),))
    """

    conditions: Annotated[tuple[Condition, ...], Meta(max_length=OPERATION_COUNT)]
    then: Operations
    otherwise: Operations


class ExemptTransaction(Transaction, frozen=True, tag=17):
    """A transaction that the quota never rejects. Schedulers use it to record their runs.

    The keys that it writes still count against the quota. A new hidden record must fit the record limit (quota.py).
    """


class GetUsage(Struct, frozen=True, array_like=True, tag=18, forbid_unknown_fields=True, gc=False):
    """Count one page of keys with this prefix, grouped by their next `depth` segments. `after` works as in Range."""

    prefix: Key
    depth: Annotated[int, Meta(ge=0, le=KEY_LENGTH)]
    after: Key | None = None


class Changes(Struct, frozen=True, array_like=True, tag=7, forbid_unknown_fields=True, gc=False):
    """Read the changes to keys with this prefix, starting at `first_revision`.

    The first `skip` changes of that revision are skipped.
    """

    prefix: Key
    first_revision: int
    skip: int = 0
    limit: int = PAGE_COUNT


class Add(Struct, frozen=True, array_like=True, tag=11, forbid_unknown_fields=True, gc=False):
    """Add `amount` to a key's decimal value, or to 0 if the key is missing, and write the sum as Put does.

    The result contains the new item. The result is Refused unless the current value is a whole number of up to 600
    digits, with an optional minus sign.

    >>> [cluster.kv.submit(Add("seats", amount)).result().items[0].value for amount in (10, -3)]
    [b'10', b'7']
    """

    key: Key
    amount: Annotated[int, Meta(gt=-AMOUNT_LIMIT, le=AMOUNT_LIMIT - 1)]


class Free(Struct, frozen=True, array_like=True, tag=12, forbid_unknown_fields=True, gc=False):
    """A query for the first `limit` free keys of a range. A key is free if it is unclaimed and is not itself a claim.

    `first` and `end` work as in Range.
    """

    first: Key
    end: Key | None = None
    limit: Annotated[int, Meta(ge=1, le=PAGE_COUNT)] = 1


class ClaimFree(Struct, frozen=True, array_like=True, tag=13, forbid_unknown_fields=True, gc=False):
    """Claim free keys for this session, as many as fit in a page.

    Each claim increments the version of its key, so the version counts the claims.

    A claim is an ephemeral key with the value `holder`, and its removal frees the key. The command that created a
    claimed key may also have appended a key under the prefix `attached`. The result then includes that key too.

    >>> _ = cluster.kv.put("jobs/print", "")
    >>> [[one.claim.key for one in cluster.kv.submit(ClaimFree(Free("jobs/"))).result().keys] for _ in range(2)]
    [['jobs/print/claim/0000000000000002'], []]
    """

    free: Free
    holder: bytes = b""
    attached: Key | None = None


class SetQuota(Struct, frozen=True, array_like=True, tag=14, forbid_unknown_fields=True, gc=False):
    """Set the cluster's quota; 0 removes it. The revision does not change, and the result is an empty Found."""

    limit_bytes: Slot


class SavedKey(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """An item in a backup, with its remaining time to live, which is 0 if it never expires."""

    key: Key
    value: bytes
    revision: Revision
    created: Revision
    version: Slot
    ttl_milliseconds: Slot


class Restore(Struct, frozen=True, array_like=True, tag=10, forbid_unknown_fields=True, gc=False):
    """Execute one step of restoring the backup with this checksum, unless the step is already done.

    Step 0 requires an empty store, and advances the store's revision to `revision`. Until the last step, the store
    rejects other commands and no key expires.
    """

    backup: Key
    step: Slot
    keys: tuple[SavedKey, ...] = ()
    # Half of the maximum revision, which leaves space for later writes.
    revision: Annotated[int, Meta(ge=0, lt=2**61)] = 0
    is_last: bool = False


class BoundedRestore(Restore, frozen=True, tag=19):
    """A step of a restore that also makes id generators continue above `ids_above`, instead of above `revision`.

    Until the restore is done, it sets that bound even if the step is already done.
    """

    ids_above: Annotated[int, Meta(ge=0, lt=2**61)] = 0


class Restoration(Struct, frozen=True, array_like=True, gc=False):
    """A store's progress in restoring the backup with this checksum."""

    backup: str
    step_count: Slot = 0
    is_done: bool = False
    # Ids continue above this number. It is the revision to which the restore advanced the store, or the bound of a
    # BoundedRestore; 0 before release 8.
    revision: Revision = 0


KeyValueCommand = (
    Operation | CompareAndSet | Transaction | ExemptTransaction | Restore | BoundedRestore | Add | ClaimFree | SetQuota
)
KeyValueQuestion = Get | GetTtl | Range | Changes | Free | GetUsage

# ---- results ---------------------------------------------------------------------------------------------------------


class Written(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """The revision of a write, and the key's previous item if the command requested it.

    `previous` is never set in a transaction.
    """

    revision: int
    previous: Item | None = None


class Deleted(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """The number of deleted keys and, for a single key, its previous item if the command requested it.

    If `count` is 0, nothing changed, and the result is false.

    `previous` is never set in a transaction.
    """

    revision: int
    count: int
    previous: Item | None = None

    def __bool__(self) -> bool:
        return self.count > 0


class Refused(Struct, frozen=True, array_like=True, tag=3, gc=False):
    """The result if a key does not have the expected revision, or if the value for an Add is not a number.

    `current` is the key's item, or None if the key is missing. This result is always false.
    """

    current: Item | None

    def __bool__(self) -> bool:
        return False


class Found(Struct, frozen=True, array_like=True, tag=4, gc=False):
    """The items read at `revision`. `more` is true if the page was truncated by a limit."""

    items: tuple[Item, ...]
    revision: int
    more: bool = False


class TimeLeft(Found, frozen=True, tag=9):
    """A key's item, and a lower bound on its remaining seconds, counted from when the request was sent.

    `ttl` is None if the key is missing, `math.inf` if it has no time to live, and 0 if it is about to be removed.

    >>> cluster.kv.txn([], [Expiring(Put("offer", b"5 %"), ttl=60), GetTtl("offer")]).results[1].ttl
    60.0
    """

    ttl: float | None = None


class Branch(Struct, frozen=True, array_like=True, tag=5, gc=False):
    """Whether the conditions of a transaction held, and the result of each operation that was executed.

    A Branch is true only if the conditions held.
    """

    succeeded: bool
    revision: int
    results: tuple[Written | Deleted | Found | TimeLeft, ...]

    def __bool__(self) -> bool:
        return self.succeeded


class Change(Struct, frozen=True, array_like=True, gc=False):
    """A change to one key at one revision. `value` is the new value, or None if the key was deleted.

    >>> _ = cluster.kv.put("colour", "blue")
    >>> next(cluster.kv.watch("col", from_revision=1))
    Change(revision=1, key='colour', value=b'blue')
    """

    revision: int
    key: str
    value: bytes | None


class Changed(Struct, frozen=True, array_like=True, tag=6, gc=False):
    """A page of changes, in order.

    The next page begins at `next_revision`, without the first `next_skip` changes of that revision.

    `lost` is true, and the page is empty, if the store no longer keeps the requested changes.
    """

    changes: tuple[Change, ...]
    next_revision: int
    next_skip: int = 0
    lost: bool = False


class ClaimedKey(Struct, frozen=True, array_like=True, gc=False):
    """A key that was claimed, its claim, and its attachment if it has one."""

    item: Item
    claim: Item
    attachment: Item | None


class Claimed(Struct, frozen=True, array_like=True, tag=8, gc=False):
    """The keys that were claimed, in order, and the store's revision afterwards. If none was free, nothing changed."""

    keys: tuple[ClaimedKey, ...]
    revision: int


class PrefixUsage(Struct, frozen=True, array_like=True, gc=False):
    """The number of keys in a group, and their size as counted against the quota."""

    prefix: str
    key_count: int
    size_bytes: int


class UsagePage(Struct, frozen=True, array_like=True, tag=10, gc=False):
    """The groups of one page of keys. The next page begins after the key `last`, which is None on the last page."""

    groups: tuple[PrefixUsage, ...]
    last: str | None


class Malformed(Struct, frozen=True, array_like=True, tag=7, gc=False):
    """The result of a command or query that is invalid, or that the store cannot accept now. Nothing was changed."""

    reason: str


KeyValueResult = Written | Deleted | Refused | Found | TimeLeft | Branch | Changed | Claimed | UsagePage | Malformed

DECODING_ERRORS = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
encode = msgspec.msgpack.Encoder().encode
command_decoder: msgspec.msgpack.Decoder[KeyValueCommand] = msgspec.msgpack.Decoder(KeyValueCommand)
question_decoder: msgspec.msgpack.Decoder[KeyValueQuestion] = msgspec.msgpack.Decoder(KeyValueQuestion)
result_decoder: msgspec.msgpack.Decoder[KeyValueResult] = msgspec.msgpack.Decoder(KeyValueResult)


def appended_key(prefix: str, revision: int) -> str:
    """Return the key that an Append with this prefix wrote at this revision."""
    return f"{prefix}{revision:0{_NUMBER_LENGTH}x}"


def decode_result(result: bytes) -> KeyValueResult:
    """Return the result that these bytes encode."""
    return result_decoder.decode(result)


def decode_command(body: bytes) -> KeyValueCommand | None:
    """Return the command that these bytes encode, or None if they are not one."""
    try:
        return command_decoder.decode(body)
    except DECODING_ERRORS:
        return None


NO_KEYS = encode(Range("", limit=0))
"""The cheapest query, for a read that is needed only for its quorum confirmation."""
