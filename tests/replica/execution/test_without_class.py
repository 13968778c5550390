"""A replica can start without a class's code only if the stored state was built entirely from changes."""

from functools import partial

import pytest
from msgspec.structs import replace

from redpaxos.classes.missing import missing_class, require_loaded
from redpaxos.classes.wrapping import wrapping_classes
from redpaxos.machines.standard import STANDARD_MACHINES
from redpaxos.protocol.errors import ConfigurationError, NoMajorityDigestError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import DigestRequest, MajorityDigest, OpenSession, Upgrade
from redpaxos.replica.assembly import restored_replica
from tests.helpers.node_context import FIRST, context, empty_store
from tests.replica.requests.class_node import Sum, add, changes_of

GONE = missing_class("it is gone")


def restored(kind, *actions):
    """Return the replica of a log that has one slot for each action."""
    store = empty_store()
    for slot, action in enumerate((Upgrade(RELEASE), OpenSession("c1", 1, 60_000), *actions)):
        store.write((Learned(LOG, slot, FIRST, encode_batch(FIRST, (action,)), 1, 0, ()),), sync=True)
    return restored_replica(
        replace(context(), machines=wrapping_classes((*STANDARD_MACHINES, ("sum", kind)))), LOG, store
    )


def test_a_log_of_changes_gives_the_same_digest_without_the_class():
    actions = (*changes_of(add(5, 1)), DigestRequest())
    assert restored(GONE, *actions).executor.digests.after(3) == restored(Sum, *actions).executor.digests.after(3) != 0


def test_a_log_without_a_change_needs_the_class():
    with pytest.raises(ConfigurationError, match="it is gone"):
        restored(GONE)


def test_a_log_with_a_call_needs_the_class_even_if_changes_follow():
    with pytest.raises(ConfigurationError, match="it is gone"):
        restored(GONE, add(0, 1), *changes_of(add(5, 2)))


def test_a_replay_that_differs_is_blamed_on_the_class_only_if_it_needs_the_class():
    digest = restored(Sum, *changes_of(add(5, 1)), DigestRequest()).executor.digests.after(3)
    # This bit belongs to the results, which a replay compares.
    differing = (DigestRequest(), MajorityDigest(3, digest ^ (1 << 30)))
    with pytest.raises(ConfigurationError, match="it is gone"):
        restored(GONE, add(5, 1), *differing)
    with pytest.raises(NoMajorityDigestError):
        restored(GONE, *changes_of(add(5, 1)), *differing)


def test_only_a_stand_in_counts_as_not_loaded():
    require_loaded([("sum", Sum), ("other", partial(Sum))])
    with pytest.raises(ConfigurationError, match="it is gone"):
        require_loaded([("sum", Sum), ("other", GONE)])
