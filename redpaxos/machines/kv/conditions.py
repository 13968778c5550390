"""Evaluate the conditions of a transaction, and validate its operations."""

import operator
from collections.abc import Callable, Sequence
from typing import Any, assert_never

from redpaxos.machines.kv.items import Items
from redpaxos.protocol.messages.keys import (
    Append,
    CompareAndSet,
    Condition,
    Expiring,
    Item,
    KeepTtl,
    Operation,
    Relation,
    Subject,
    Transaction,
)

# Results must be the same on every replica and after every restart, so these texts never change.
_ONE_KEY = "two appends of one transaction, with one prefix, would write the same key"
NO_WRITE = (
    "a time to live goes with a put or an append, or outside a transaction with a compare-and-set that has a value"
)
_RELATIONS: dict[Relation, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}


def all_hold(transaction: Transaction, items: Items) -> bool:
    """Return whether all conditions of the transaction hold."""
    return all(holds(condition, items.find(condition.key)) for condition in transaction.conditions)


def holds(condition: Condition, item: Item | None) -> bool:
    """Return whether the condition holds for the item, which is None for a missing key.

    A comparison of different types is always false.
    """
    found: int | bytes
    match condition.subject:
        case Subject.VALUE:
            found = item.value if item else b""
        case Subject.REVISION:
            found = item.revision if item else 0
        case Subject.VERSION:
            found = item.version if item else 0
        case _:
            assert_never(condition.subject)
    return type(found) is type(condition.operand) and _RELATIONS[condition.relation](found, condition.operand)


def problem_of(operations: Sequence[Operation]) -> str:
    """Return why these operations are invalid in a transaction, or an empty string if they are valid."""
    prefixes: list[str] = []
    for operation in operations:
        write = operation.write if type(operation) is Expiring or type(operation) is KeepTtl else operation
        # The decoder accepts a compare-and-set inside an Expiring or a KeepTtl, but transactions do not allow one.
        if type(write) is CompareAndSet:
            return NO_WRITE
        if type(write) is Append:
            prefixes.append(write.prefix)
    return _ONE_KEY if len(prefixes) > len(set(prefixes)) else ""
