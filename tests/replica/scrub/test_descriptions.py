"""A damaged row is described by what it holds."""

import pytest

from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.records import Learned
from redpaxos.replica.scrub.descriptions import describe_damage
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, batch, empty_store


@pytest.mark.parametrize(
    ("damage", "held"),
    [
        (Damage("learned", LOG, 0), "revision 1 of the log"),
        (Damage("learned", LOG, 1), "slot 1 of the log, which has no entries and follows revision 1"),
        (Damage("learned", LOG, 2), "revisions 2 to 3 of the log"),
        (Damage("vote", LOG, 2), "its vote in slot 2 of the log"),
        (Damage("learned", decree_group("owner"), 0), "decree 'owner'"),
    ],
)
def test_a_description_names_the_revisions_even_beside_other_damage(damage, held):
    store = empty_store("a1")
    for slot, (revision, commands) in enumerate([(1, [RED]), (2, []), (2, [BLUE, GREEN])]):
        store.write([Learned(LOG, slot, FIRST, batch(*commands), revision, len(commands), ())], sync=True)
    for slot in range(3):
        assert store.flip_bit(Damage("learned", LOG, slot))
        assert describe_damage(damage, store) == f"a damaged copy of {held}"
