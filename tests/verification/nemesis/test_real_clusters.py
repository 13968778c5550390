"""Real nodes, a real server and real clients under the nemesis; `python -m tests.verification.nemesis` does the same
for hours.

Each test takes some seconds, because it starts a cluster, faults last a while, and killed nodes start again.
"""

import shutil
import signal
from collections import Counter
from pathlib import Path

import pytest

from tests.helpers.cluster import eventually
from tests.verification.nemesis import duplicate_nodes, volumes
from tests.verification.nemesis.arena import Arena
from tests.verification.nemesis.hosts import NEEDS
from tests.verification.nemesis.judge import complaints, gather
from tests.verification.nemesis.kills import crowd_round, kill_count_of, kill_round
from tests.verification.nemesis.network_faults import NETWORK_FAULTS, network_round
from tests.verification.nemesis.redis_faults import FAULTS, redis_round
from tests.verification.nemesis.soak import soak_round

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove, pytest.mark.timeout(240)]


def test_every_acknowledged_write_survives_kill_9_and_frozen_nodes(tmp_path: Path) -> None:
    """Each fault costs a real cluster a start or an election."""
    done = kill_round(seed=3, kill_count=6, directory=tmp_path)
    assert kill_count_of([done]) >= 6
    assert set(done.published_counts) == {"if", "batch", "chain"}
    assert done.acknowledged_count > 60


def test_a_node_that_stops_by_itself_is_detected_though_the_others_continue(tmp_path: Path) -> None:
    """A real cluster starts."""

    def lose_a_node(arena: Arena) -> None:
        arena.cluster.signal("n2", signal.SIGTERM)
        eventually(lambda: not arena.cluster.is_running("n2"))
        arena.kill("n2")
        arena.start("n2")

    with pytest.raises(AssertionError, match="n2 was healthy, and has stopped"), Arena("stops", 1, tmp_path) as arena:
        lose_a_node(arena)


@pytest.mark.timeout(900)
def test_stale_stores_and_clones_stop_alone_and_emptied_disks_fool_no_client(tmp_path: Path) -> None:
    """Each fault starts real nodes, and members need seconds to record each other."""
    done = volumes.volumes_round(seed=1, count=1, directory=tmp_path)
    assert Counter(fault.kind for fault in done.faults) == dict.fromkeys(volumes.FAULTS, 1)


@pytest.mark.timeout(900)
def test_spares_and_duplicate_nodes_never_bootstrap_take_over_or_stop_a_member(tmp_path: Path) -> None:
    """Each fault starts real nodes, and gives them seconds in which to do harm."""
    done = duplicate_nodes.duplicate_nodes_round(seed=1, count=1, directory=tmp_path)
    assert Counter(fault.kind for fault in done.faults) == dict.fromkeys(duplicate_nodes.FAULTS, 1)


def test_lost_writes_are_detected_when_all_disks_are_rolled_back(tmp_path: Path) -> None:
    """No node can notice it, and operators are told never to do it; the judge has to notice."""
    with Arena("set back", 1, tmp_path / "cluster") as arena:
        arena.kill(*arena.members)
        for node in arena.members:
            shutil.copytree(tmp_path / "cluster" / node, tmp_path / node)
        arena.start(*arena.members)
        arena.chronicle.await_more(40, 20.0)
        history = arena.company.finish()
        assert complaints(gather(arena.cluster, arena.client, history)) == []
        arena.kill(*arena.members)
        for node in arena.members:
            shutil.rmtree(tmp_path / "cluster" / node)
            shutil.copytree(tmp_path / node, tmp_path / "cluster" / node)
        arena.start(*arena.members)
        # A client that has seen later incarnations of these nodes ignores their messages as outdated.
        with arena.cluster.client() as client:
            found = complaints(gather(arena.cluster, client, history))
    assert sum("was acknowledged" in complaint for complaint in found) > 20
    assert any("not linearizable" in complaint for complaint in found)


@pytest.mark.needs(*NEEDS)
def test_there_is_progress_after_each_fault_of_redis(tmp_path: Path) -> None:
    """Real nodes connect again after each fault."""
    done = redis_round(seed=1, count=1, directory=tmp_path)
    assert Counter(fault.kind for fault in done.faults) == dict.fromkeys(FAULTS, 1)


@pytest.mark.needs(*NEEDS)
def test_hosts_that_are_cut_off_slowed_down_or_lose_packets_disturb_nobody_and_come_back(tmp_path: Path) -> None:
    """Each fault of a real network lasts long enough for an election."""
    done = network_round(seed=1, count=1, directory=tmp_path)
    assert {fault.kind.partition(":")[0] for fault in done.faults} == set(NETWORK_FAULTS)


@pytest.mark.needs(*NEEDS)
def test_a_soak_strikes_five_nodes_and_sees_their_memory(tmp_path: Path) -> None:
    """Five real nodes start, and work under faults for seconds."""
    done = soak_round(seed=1, minutes=0.02, directory=tmp_path, change_count=1_000, decree_count=10)
    assert all(10.0 < megabytes < 1000.0 for _, nodes in done.memory for megabytes in nodes)
    assert done.memory
    assert done.kept_rate > 0


def test_hundreds_of_concurrent_operations_are_linearizable_while_nodes_are_killed(tmp_path: Path) -> None:
    """Real nodes are killed and started, and a long history is checked."""
    done = crowd_round(seed=1, write_count=10_000, directory=tmp_path)
    assert done.operation_count >= 10_000
    assert any(fault.kind.startswith("kill") for fault in done.faults[:-1])
