"""The common prefix of keys may end at any character."""

import pytest

from redpaxos.protocol.prefixes import common_prefix


@pytest.mark.parametrize(
    ("keys", "prefix"),
    [([], ""), (["a"], "a"), (["a", "b"], ""), (["job/12", "job/1"], "job/1"), (["a/12", "a/2", "a/13"], "a/")],
)
def test_the_prefix_is_the_longest_that_all_keys_have(keys, prefix):
    assert common_prefix(keys) == prefix
