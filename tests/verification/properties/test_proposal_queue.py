"""The proposal queue: all actions are proposed in order, in batches that are not too large."""

from itertools import chain

from hypothesis import given
from hypothesis import strategies as st

from redpaxos.paxos.consensus.proposal_queue import ProposalQueue
from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.slots.batch import action_size, decode_batch, encode_batch
from redpaxos.protocol.values import Action, Command, Operations, merge_operations

FIRST = Ballot(1, "p1")
BODIES = st.lists(st.binary(max_size=30), min_size=1, max_size=20).map(tuple)


def single_operations(ranges: list[Operations]) -> list[tuple[int, int, bytes]]:
    """Split the ranges into individual operations."""
    return [
        (operations.session, number, body)
        for operations in ranges
        for number, body in enumerate(operations.bodies, operations.number)
    ]


@given(
    st.lists(st.tuples(st.integers(1, 2), st.integers(0, 20), BODIES), max_size=8), st.booleans(), st.integers(1, 300)
)
def test_operations_are_proposed_in_order(
    drawn: list[tuple[int, int, tuple[bytes, ...]]], is_high: bool, batch_bytes: int
) -> None:
    first = END_SLOT - 50 if is_high else 0
    ranges = [Operations(session, first + number, 0, "kv", bodies) for session, number, bodies in drawn]
    queue = ProposalQueue(batch_bytes)
    queue.add(tuple(merge_operations(ranges)))
    left: list[Operations] = []
    while queue:
        batch = queue.next_batch()
        assert sum(map(action_size, batch)) <= batch_bytes or (
            len(batch) == 1 and isinstance(batch[0], Operations) and len(batch[0].bodies) == 1
        )
        left += [
            action for action in decode_batch(encode_batch(FIRST, batch)).actions if isinstance(action, Operations)
        ]
    assert single_operations(left) == single_operations(ranges)
    assert queue.size_bytes == 0


@given(st.lists(st.booleans(), max_size=12), st.integers(1, 300))
def test_commands_share_no_slot_with_operations(are_commands: list[bool], batch_bytes: int) -> None:
    actions = tuple(
        Command(f"id-{number}", b"1") if is_command else Operations(1, 2 * number, 0, "kv", (b"x",))
        for number, is_command in enumerate(are_commands)
    )
    queue = ProposalQueue(batch_bytes)
    queue.add(actions)
    batches: list[tuple[Action, ...]] = []
    while queue:
        batches.append(queue.next_batch())
    assert all(len(set(map(type, batch))) == 1 for batch in batches)
    assert tuple(chain.from_iterable(batches)) == actions
