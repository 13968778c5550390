"""A session on three nodes in one process: the results that callers get, and when they have to wait."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial

import pytest

from redpaxos.errors import HistoryLostError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import Condition, Delete, Found, Get, Put, Subject, Written
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import KEY_VALUE
from tests.helpers.cluster import eventually
from tests.helpers.group import MEMBERS, Group
from tests.helpers.histories import Chronicle


@pytest.fixture
def stopped_group(chronicle: Chronicle) -> Iterator[Group]:
    """Return a group with no running nodes."""
    group = Group(chronicle)
    yield group
    group.stop()


@pytest.fixture
def group(stopped_group: Group) -> Group:
    """Return a group that runs."""
    stopped_group.start()
    return stopped_group


def test_threads_share_one_session_and_each_gets_its_own_result(group: Group) -> None:
    with ThreadPoolExecutor(20) as pool:
        revisions = list(pool.map(lambda number: group.kv.put(f"key-{number}", str(number)).revision, range(200)))
    assert sorted(revisions) == list(range(1, 201))
    assert [item.value for item in group.kv.items("key-")] == [
        str(number).encode() for number in sorted(range(200), key=str)
    ]


def test_a_thousand_operations_may_be_in_flight_from_one_thread(group: Group) -> None:
    futures = [group.kv.submit(Put("key", b"x")) for _ in range(1000)]
    results = [future.result() for future in futures]
    assert {result.revision for result in results if isinstance(result, Written)} == set(range(1, 1001))
    assert not futures[0].cancel()


def test_every_method_of_the_store_returns_its_result(group: Group) -> None:
    store = group.kv
    assert store.put("a", "1").revision == 1
    assert store.cas("a", "2", revision=1).revision == 2
    refused = store.cas("a", None, revision=1)
    assert (refused.succeeded, refused.current) == (False, store.get("a"))
    branch = store.txn([Condition("a", Subject.VALUE, "=", b"2")], [Put("b", b"3"), Delete("a")], [Get("a")])
    assert (branch.succeeded, branch.revision) == (True, 3)
    assert store.get("a") is None
    assert store.cas("b", None, revision=3).succeeded
    assert store.delete("b").count == 0
    assert store.delete_prefix("").count == 0
    assert store.ls() == Found((), 4)


def test_every_node_answers_linearizable_and_stale_reads(group: Group) -> None:
    group.kv.put("a", "1")
    for node in MEMBERS:
        item = group.kv.get("a", node=node)
        assert item is not None
        assert item.value == b"1"
        group.kv.get("a", node=node, consistency="stale")


def test_a_session_read_is_never_older_than_what_was_written_or_read_before(group: Group) -> None:
    for number in range(30):
        group.kv.put("a", str(number))
        for node in MEMBERS:
            item = group.kv.get("a", node=node, consistency="session")
            assert item is not None
            assert item.value == str(number).encode()


def test_a_session_read_waits_for_a_node_that_is_behind(stopped_group: Group) -> None:
    stopped_group.start(2)
    with stopped_group.connect() as other:
        other.kv.put("a", "1")
    assert stopped_group.kv.get("a") is not None, "a session read must find it from now on"
    late = MEMBERS[2]
    stopped_group.nodes[2].start()
    item = stopped_group.kv.get("a", node=late, consistency="session", timeout=20.0)
    assert item is not None
    with pytest.raises(NotDoneError):
        stopped_group.kv.get("a", node="nobody", consistency="session", timeout=0.2)


def test_a_watch_without_a_revision_gets_later_changes(group: Group) -> None:
    group.kv.put("a/1", "before")
    watch = group.kv.watch("a/")
    group.kv.put("b", "other")
    threading.Thread(target=lambda: group.kv.put("a/2", "after")).start()
    assert next(watch).key == "a/2"
    assert [change.key for change in group.kv.watch("", 1, timeout=0.2)] == ["a/1", "b", "a/2"]


def test_a_watch_of_dropped_changes_raises(chronicle: Chronicle) -> None:
    group = Group(chronicle, machines=((KEY_VALUE, partial(KeyValue, 10)),))
    group.start()
    try:
        for _ in range(20):
            group.kv.put("a", b"")
        # A node that lags still has the first change, and may answer the watch.
        for node in MEMBERS:
            group.kv.get("a", node=node)
        with pytest.raises(HistoryLostError, match="changes of revision 1 are no longer kept"):
            next(group.kv.watch("", 1))
    finally:
        group.stop()


def test_invalid_arguments_are_refused_without_a_node(stopped_group: Group) -> None:
    for invalid_call in (
        lambda: stopped_group.kv.put("k" * 1025, b""),
        lambda: stopped_group.kv.put("\ud800", b""),
        lambda: stopped_group.kv.put("a", b"x" * 9_000_000),
        lambda: stopped_group.kv.get("a", consistency="sometimes"),  # type: ignore[arg-type]
        lambda: stopped_group.kv.submit(Put("\ud800", b"")),
    ):
        with pytest.raises(RejectedError):
            invalid_call()


def test_an_error_has_the_reason_for_which_the_cluster_rejected(group: Group) -> None:
    with pytest.raises(RejectedError, match="at most 1048576 are allowed"):
        group.kv.put("a", b"x" * 2_000_000)
    with pytest.raises(RejectedError, match="then has 129 entries, at most 128 are allowed"):
        group.kv.txn([], [Get("a")] * 129)


def test_without_any_node_calls_are_not_done(stopped_group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.kv._LAST_QUERY_SECONDS", 0.2)
    with pytest.raises(NotDoneError):
        stopped_group.kv.put("a", b"", timeout=0.2)
    with pytest.raises(NotDoneError):
        stopped_group.kv.get("a", timeout=0.2)
    with pytest.raises(NotDoneError):
        list(stopped_group.kv.watch("", 1, timeout=0.2))


def test_without_a_majority_a_write_is_unknown_or_not_done(group: Group) -> None:
    group.kv.put("a", b"1")
    leader = next(report["node"] for report in group.client.status() if report.get("phase") == "leading")
    for node in group.nodes:
        if node.config.name != leader:
            node.stop()
    with pytest.raises((OutcomeUnknownError, NotDoneError)):
        group.kv.put("a", b"2", timeout=0.5)


def test_a_caller_that_submits_too_much_waits_and_then_gets_an_error(
    stopped_group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redpaxos.rpc.handles._WAITING_COUNT", 2)
    futures = [stopped_group.kv.submit(Put("a", b""), timeout=20.0) for _ in range(2)]
    with pytest.raises(NotDoneError, match="too many operations are pending"):
        stopped_group.kv.submit(Put("a", b""), timeout=0.2)
    stopped_group.start()
    assert isinstance(stopped_group.kv.submit(Put("a", b""), timeout=20.0).result(), Written)
    assert wait(futures).not_done == set()


def test_a_callback_may_submit_the_next_operation(group: Group) -> None:
    done = threading.Event()
    future = group.kv.submit(Put("a", b""))
    future.add_done_callback(lambda _: group.kv.submit(Put("b", b"")).add_done_callback(lambda _: done.set()))
    assert done.wait(20.0)


def test_a_closed_client_leaves_no_session_behind(group: Group) -> None:
    group.kv.put("a", b"1")

    def require_sessions(count: int) -> None:
        reports = [report for report in group.client.status() if "sessions" in report]
        assert [report["sessions"] for report in reports] == [count] * 3

    with group.connect() as other:
        other.kv.put("a", b"2")
        eventually(lambda: require_sessions(2))
    eventually(lambda: require_sessions(1))


@pytest.mark.slow
def test_operations_with_more_results_than_a_session_keeps_are_all_done(group: Group) -> None:
    group.kv.put("a", b"x" * 1_000_000)
    # Small results come first, so that the client expects too little, and the cluster refuses some operations.
    wait([group.kv.submit(Get("missing"), timeout=60.0) for _ in range(300)])
    futures = [group.kv.submit(Get("a"), timeout=60.0) for _ in range(40)]
    assert all(isinstance(future.result(), Found) for future in futures)


def test_close_ends_open_operations_and_later_ones_fail(stopped_group: Group) -> None:
    future = stopped_group.kv.submit(Put("a", b""), timeout=20.0)
    stopped_group.client.close()
    stopped_group.client.close()
    assert isinstance(future.exception(), NotDoneError)
    with pytest.raises(NotDoneError, match="closed"):
        stopped_group.kv.put("a", b"")


@pytest.mark.slow
def test_threads_and_sessions_stay_few_for_any_number_of_ttls(group: Group, watch_threads) -> None:
    def count_sessions() -> int:
        return max(report["sessions"] for report in group.client.status() if "sessions" in report)

    client = group.client
    with client.lock("kept", ttl=500.0) as kept:
        threads = watch_threads()
        for number in range(15):
            with client.lock("job", ttl=1000.0 + number), client.semaphore("pool", 2, ttl=2000.0 + number):
                assert not client.lock("kept", ttl=3000.0 + number).acquire(0.001)
            with client.party("guests", ttl=4000.0 + number):
                pass
        eventually(lambda: count_sessions() <= 9)
        assert threads.started == []
        assert kept.holds()
