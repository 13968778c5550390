"""Tell which release brought which command, so that the store refuses those that some replica may not know yet."""

from collections.abc import Iterable

from redpaxos.paxos.machines.kv.messages import (
    Add,
    ClaimFree,
    Expiring,
    GetTtl,
    KeepTtl,
    KeyValueCommand,
    Restore,
    SetQuota,
    Transaction,
)
from redpaxos.paxos.releases import CLAIM_RELEASE, KEEP_RELEASE, QUOTA_RELEASE, TTL_RELEASE

FIRST_RELEASES: dict[type, int] = {
    Expiring: TTL_RELEASE,
    Restore: TTL_RELEASE,
    Add: CLAIM_RELEASE,
    ClaimFree: CLAIM_RELEASE,
    SetQuota: QUOTA_RELEASE,
    GetTtl: KEEP_RELEASE,
    KeepTtl: KEEP_RELEASE,
}
"""The kinds of command that release 1 lacks."""


def kinds_in(command: KeyValueCommand | None) -> Iterable[type]:
    """Return the type of the command, or the types of a transaction's operations."""
    return map(type, command.then + command.otherwise) if type(command) is Transaction else (type(command),)
