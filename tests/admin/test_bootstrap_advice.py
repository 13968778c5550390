"""A recovered cluster cannot know that a name in its configuration was removed from the former cluster."""

import pytest

from redpaxos.admin.health import Health
from tests.helpers.reports import answer


@pytest.mark.parametrize("is_admitted", [False, True])
def test_only_a_cluster_that_has_not_begun_is_advised_to_correct_its_members(is_admitted):
    health = Health(answer(name, admitted=is_admitted, stores={}) for name in ("n1", "n2"))
    assert ("if it was removed or replaced, correct `members`" in health.missing()["n3"]) != is_admitted
