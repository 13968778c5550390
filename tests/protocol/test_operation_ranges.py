"""Operation ranges: consecutive operations are merged, and none is lost, duplicated or reordered."""

import pytest

from redpaxos.protocol.values import (
    MAX_OPERATION_COUNT,
    Action,
    CloseSession,
    Operations,
    merge_operations,
    operations_size,
    split_operations,
)
from tests.helpers.node_context import BLUE


def operations(
    number: int, *bodies: bytes, session: int = 1, first_unanswered: int = 0, machine: str = "kv"
) -> Operations:
    """Return operations of a session, numbered from `number` on."""
    return Operations(session, number, first_unanswered, machine, bodies)


def test_merged_operations_have_the_latest_first_unanswered_number() -> None:
    assert list(
        merge_operations(
            [
                operations(3, b"a"),
                operations(4, b"b", b"c", first_unanswered=2),
                operations(6, b"d", first_unanswered=3),
            ]
        )
    ) == [operations(3, b"a", b"b", b"c", b"d", first_unanswered=3)]


@pytest.mark.parametrize(
    "neighbour",
    [
        operations(3, b"b"),
        operations(5, b"b"),
        operations(4, b"b", session=2),
        operations(4, b"b", machine="votes"),
        BLUE,
        CloseSession(1),
    ],
    ids=["repeated", "gap", "session", "machine", "command", "end"],
)
def test_operations_that_are_not_consecutive_stay_apart_and_in_order(neighbour: Action) -> None:
    actions = [operations(3, b"a"), neighbour, operations(9, b"z")]
    assert list(merge_operations(actions)) == actions


def test_merging_nothing_gives_nothing() -> None:
    assert list(merge_operations([])) == []


def test_operations_are_split_into_the_fewest_pieces_within_the_limit() -> None:
    whole = operations(1, b"a" * 10, b"", b"b" * 20, b"c")
    limit = operations_size(whole.part(0, 2))
    assert list(split_operations(whole, limit)) == [whole.part(0, 2), whole.part(2, 3), whole.part(3, 4)]
    assert list(split_operations(whole, limit - 1)) == [
        whole.part(0, 1),
        whole.part(1, 2),
        whole.part(2, 3),
        whole.part(3, 4),
    ]
    assert list(split_operations(whole, operations_size(whole))) == [whole]


def test_merged_operations_never_exceed_the_limit_of_a_message() -> None:
    half = (b"",) * (MAX_OPERATION_COUNT // 2)
    parts = [operations(1 + number * len(half), *half) for number in range(5)]
    assert [len(one.bodies) for one in merge_operations(parts)] == [MAX_OPERATION_COUNT, MAX_OPERATION_COUNT, len(half)]


def test_a_part_of_the_operations_keeps_their_numbers() -> None:
    whole = operations(5, b"a", b"b", b"c", first_unanswered=4)
    assert (whole.end_number, whole.part(1, 3)) == (8, operations(6, b"b", b"c", first_unanswered=4))
