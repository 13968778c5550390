"""The keys of the key-value store are in order after any additions and removals."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from redpaxos.machines.kv import keys as kv_keys
from redpaxos.machines.kv.keys import SortedKeys

_ANY = st.text("ab\U0010ffff", max_size=5)

_EIGHT = [character * count for character in "ab" for count in range(1, 5)]


# Random examples seldom remove all keys of a part.
@pytest.mark.slow
@example(begun=set(_EIGHT), changed=_EIGHT[:4], first="", end=None, after=None)
@example(begun=set(_EIGHT), changed=_EIGHT[4:], first="", end=None, after=None)
@given(begun=st.sets(_ANY), changed=st.lists(_ANY), first=_ANY, end=st.none() | _ANY, after=st.none() | _ANY)
def test_keys_are_in_order_after_any_additions_and_removals(
    begun: set[str], changed: list[str], first: str, end: str | None, after: str | None
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        for limit, count in (("_UNSORTED_COUNT", 5), ("_PART_COUNT", 4), ("_INSERT_COUNT", 2)):
            patch.setattr(kv_keys, limit, count)
        keys, expected = SortedKeys(begun), set(begun)
        for key in changed:
            (keys.remove if key in expected else keys.add)(key)
            expected ^= {key}
        found, backwards = list(keys.between(first, end, after)), list(keys.backwards(first, end, after))
    in_range = {key for key in expected if key >= first and (key.startswith(first) if end is None else key < end)}
    assert found == sorted(key for key in in_range if after is None or key > after)
    assert backwards == found[::-1]


def test_scattered_keys_are_removed_and_the_rest_is_read_in_both_directions() -> None:
    keys = SortedKeys("abcde")
    keys.remove_all(["b", "d"])
    assert list(keys.between("", None)) == ["a", "c", "e"]
    assert list(keys.backwards("", None)) == ["e", "c", "a"]
