"""The names of ephemeral nodes."""

from redpaxos.channels.names import check_name
from redpaxos.protocol.ephemeral import is_ephemeral, sample_name


def test_only_a_name_that_can_get_a_suffix_has_a_sample():
    assert is_ephemeral(check_name("node", sample_name("l" * 47)))
    assert [sample_name(name) for name in ("", "l" * 48, sample_name("shop"))] == ["", "", ""]
