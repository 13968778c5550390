"""Sequence numbers: duplicates are detected, and gaps are counted while they are open."""

import pytest

from redpaxos.channels.sequence_numbers import DuplicateFilter, SequenceCounter


def fresh(sequences: DuplicateFilter, *numbers: int, channel: str = "c", incarnation: int = 1) -> list[bool]:
    """Return whether each frame is fresh."""
    return [sequences.is_fresh(channel, incarnation, number) for number in numbers]


def test_each_number_is_fresh_once() -> None:
    sequences = DuplicateFilter()
    assert fresh(sequences, 1, 2, 2, 3, 1, 3) == [True, True, False, True, False, False]
    assert sequences.duplicate_count == 3


def test_frames_out_of_order_are_fresh_and_close_their_gap() -> None:
    sequences = DuplicateFilter()
    assert fresh(sequences, 1, 4) == [True, True]
    assert sequences.gap_count == 2
    assert fresh(sequences, 3, 2, 3) == [True, True, False]
    assert sequences.gap_count == 0


def test_frames_before_the_first_received_one_do_not_count_as_a_gap() -> None:
    sequences = DuplicateFilter()
    assert fresh(sequences, 10, 9, 8) == [True, True, True]
    assert sequences.gap_count == 0


def test_a_number_too_old_to_tell_is_a_duplicate() -> None:
    sequences = DuplicateFilter()
    assert fresh(sequences, 1, 1000, 745, 744) == [True, True, True, False]


def test_a_jump_forgets_what_is_far_below_and_keeps_what_is_near() -> None:
    sequences = DuplicateFilter()
    fresh(sequences, 1, 2, 100)
    assert fresh(sequences, 2, 50) == [False, True]
    fresh(sequences, 10_000)
    assert fresh(sequences, 100, 9_999) == [False, True]


def test_a_new_incarnation_starts_at_one_and_ends_the_previous_one() -> None:
    sequences = DuplicateFilter()
    fresh(sequences, 1, 2)
    assert fresh(sequences, 1, incarnation=2) == [True]
    assert fresh(sequences, 3, incarnation=1) == [False]


def test_channels_are_numbered_separately() -> None:
    sequences = DuplicateFilter()
    assert fresh(sequences, 1) + fresh(sequences, 1, channel="d") == [True, True]


def test_each_channel_is_numbered_from_one() -> None:
    sequence_counter = SequenceCounter()
    assert [sequence_counter.next(channel) for channel in "aabab"] == [1, 2, 1, 3, 2]
    assert [sequence_counter.last(channel) for channel in "abc"] == [3, 2, 0]


def test_no_number_is_reused_on_a_channel_that_was_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.channels.sequence_numbers._CHANNEL_COUNT", 2)
    sequence_counter = SequenceCounter()
    assert [sequence_counter.next(channel) for channel in "aaabb"] == [1, 2, 3, 1, 2]
    # The least recently used channel is forgotten.
    assert sequence_counter.next("c") == 1
    assert (sequence_counter.last("a"), sequence_counter.last("b")) == (3, 2)
    assert sequence_counter.next("a") == 4
    assert [sequence_counter.last(channel) for channel in "abc"] == [4, 3, 1]
    given = [(channel, sequence_counter.next(channel)) for channel in "bcbdcaadb" * 3]
    assert len(set(given)) == len(given)
    assert min(number for channel, number in given if channel == "a") > 4


def test_memory_is_bounded_and_the_least_recent_sender_is_evicted() -> None:
    sequences = DuplicateFilter()
    fresh(sequences, 1, channel="silent")
    for number in range(20_000):
        fresh(sequences, 1, channel=str(number))
    assert fresh(sequences, 1, channel="silent") == [True]
    assert fresh(sequences, 1, channel="19999") == [False]


def test_a_sender_that_continues_in_order_is_not_evicted() -> None:
    sequences = DuplicateFilter()
    fresh(sequences, 1, 2, channel="busy")
    for number in range(20_000):
        fresh(sequences, 1, channel=str(number))
    assert fresh(sequences, 2, channel="busy") + fresh(sequences, 1, channel="0") == [False, True]


def test_a_gap_stays_open_behind_frames_that_came_in_order() -> None:
    sequences = DuplicateFilter()
    fresh(sequences, 1, *range(3, 200))
    assert fresh(sequences, 2, 2, 3, 150, 199) == [True, False, False, False, False]
