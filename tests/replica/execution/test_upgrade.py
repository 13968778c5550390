"""The cluster finalizes an upgrade at a slot of the log, once every node supports the release."""

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.effects import NOTHING, sending_local
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Propose, Upgraded
from redpaxos.protocol.messages.wire import Decided, FindLeader
from redpaxos.protocol.settings import Settings, with_version_number
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.protocol.slots.reading import chosen_slot
from redpaxos.protocol.store.formats import KNOWN_RELEASES, RELEASE, recorded_release, release_of_store, store_format
from redpaxos.protocol.store.snapshot import SnapshotCopier, SnapshotWriter, check_snapshot, origin_of
from redpaxos.protocol.values import Batch, Upgrade
from redpaxos.replica.assembly import assemble_learner
from redpaxos.replica.execution.executor import Executor
from tests.helpers.node_context import BLUE, FIRST, batch, context, empty_store, keep
from tests.replica.execution.upgrade_leader import ASKS, NEXT, Leader

ALL_NEW = {"a1": NEXT, "a2": NEXT, "a3": NEXT}
PROPOSES = sending_local(Propose((Upgrade(NEXT),)))


def identified(**options):
    """Return the leader of a cluster that has its id."""
    return Leader(cluster_id="0123456789abcdef", **options)


def test_the_leader_asks_every_node_and_then_proposes_the_upgrade():
    leader = identified()
    assert leader.beats(3, ALL_NEW) == ASKS
    assert leader.beats(1, ALL_NEW) == PROPOSES
    assert leader.role.handle("p1", Upgraded(NEXT, 5)).persist
    assert leader.role.handle("p1", Upgraded(NEXT, 6)) == leader.beats(50, ALL_NEW) == NOTHING


@pytest.mark.parametrize("offers", [{"a1": NEXT, "a2": NEXT}, ALL_NEW | {"a3": RELEASE}], ids=["silent", "old"])
def test_one_member_blocks_the_upgrade(offers):
    assert identified().beats(50, offers) == NOTHING


def test_an_empty_log_leaves_its_first_slot_to_clients_unless_one_needs_the_release():
    leader = identified(next_slot=0)
    assert leader.role.handle("client-1", FindLeader()) == leader.beats(50, ALL_NEW) == NOTHING
    leader.role.handle("client-1", FindLeader(NEXT))
    assert leader.beats(4, ALL_NEW) == ASKS + PROPOSES


def test_an_offer_from_before_the_request_does_not_count():
    leader = identified()
    assert leader.beats(1, ALL_NEW) == ASKS
    assert leader.beats(50, {"a1": NEXT, "a2": NEXT}) == NOTHING


def test_an_old_non_member_blocks_the_upgrade_until_it_is_gone():
    leader = identified()
    assert leader.beats(20, ALL_NEW | {"learner": RELEASE}) == ASKS
    assert leader.beats(4, ALL_NEW) == ASKS + PROPOSES


def test_the_cluster_upgrades_directly_to_the_lowest_release_that_all_offer():
    latest = dict.fromkeys(ALL_NEW, NEXT + 1)
    assert identified().beats(4, latest) == ASKS + sending_local(Propose((Upgrade(NEXT + 1),)))
    assert identified().beats(4, latest | {"learner": NEXT}) == ASKS + PROPOSES
    assert identified(own_offer=NEXT).beats(4, latest) == ASKS + PROPOSES


def test_a_setting_blocks_the_upgrade():
    assert identified(own_offer=RELEASE).beats(50, ALL_NEW) == NOTHING


@pytest.mark.parametrize(
    ("version", "problem"), [(17, "at most 16"), (14, "at least 15, found 14"), (12, "at least 15")]
)
def test_the_setting_must_name_a_version_that_this_code_can_run(version, problem):
    with pytest.raises(ConfigurationError, match=f"^max_cluster_version must be {problem}"):
        Settings(max_cluster_version=version).checked()


@pytest.mark.parametrize(("given", "release"), [(16, 16), (15, 15), ("0.15", 15), ("0.15.0", 15)])
def test_the_setting_allows_the_release_that_its_version_uses(given, release):
    assert Settings(**with_version_number({"max_cluster_version": given})).checked().max_cluster_version == release


@pytest.mark.parametrize("values", [{"max_cluster_version": 0.10}, {"max_cluster_version": "1.2"}, {"window": "0.12"}])
def test_nothing_else_is_taken_for_a_version(values):
    assert with_version_number(values) == values


def test_the_release_is_written_with_its_slot_and_hidden_from_readers_of_slots():
    node, store = context("a1"), empty_store()
    node.releases.cluster = RELEASE - 1  # As if this release were a later one, which the log has yet to finalize.
    decided = Decided(FIRST, 0, batch(BLUE, Upgrade(RELEASE)))
    effects = keep(store, assemble_learner(node, LOG, store).handle("p1", decided))
    assert f"the cluster version is 0.{RELEASE} from slot 0 on" in map(str, effects.send_local)
    assert recorded_release(store.peer_stores()) == RELEASE
    assert decode_batch(chosen_slot(effects.persist[0], store, ()).value).actions == (BLUE,)


class Upgradable(KeyValue):
    received = ()

    def turn_to(self, release):
        self.received += (release,)


class Plain(KeyValue):
    turn_to = None


def test_machines_are_notified_once_and_again_when_they_are_restored():
    executor, restored = (Executor({"new": Upgradable(), "plain": Plain()}) for _ in range(2))
    executor.execute(0, Batch(FIRST, (Upgrade(2), Upgrade(2), Upgrade(1))))
    restored.restore(executor.snapshot(0))
    assert executor.machines["new"].received == restored.machines["new"].received == (2,)
    assert restored.release == 2
    with pytest.raises(ConfigurationError, match=r"version is 0\.17, and this node supports at most 0\.16"):
        executor.execute(1, Batch(FIRST, (Upgrade(17),)))


def test_a_copy_of_a_snapshot_keeps_its_format():
    digests = set()
    for release in KNOWN_RELEASES:
        copy = SnapshotCopier(4, "other").take(SnapshotWriter(4, iter(()), origin_of("store", ()), release).next_part())
        assert check_snapshot([copy], 4, origin_of("other", ())).slot == 4
        digests.add(copy.digest)
    assert len(digests) == 14


def test_a_stores_format_names_its_release():
    formats = [
        store_format(release, has_journal=has_journal) for release in KNOWN_RELEASES for has_journal in (False, True)
    ]
    assert formats == [*range(11, 35), 39, 40, 41, 42]
    assert [*map(release_of_store, formats)] == sorted([*range(1, 13), 15, 16] * 2)
