"""propose_each() takes delayed rows among others, in few requests, and stops at the first refusal."""

from datetime import UTC, datetime
from itertools import islice
from uuid import uuid4

import pytest

from redpaxos import (
    Delayed,
    IdCancelledError,
    IdUsedError,
    IdWaitingError,
    NotDoneError,
    OutcomeUnknownError,
    RejectedError,
)
from redpaxos.client import each
from redpaxos.rpc.connection import Connection
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually

LATER = datetime(2100, 1, 1, tzinfo=UTC)


def rows_of(kinds):
    """Return an ordinary row for each `o`, and a delayed one for each `d`."""
    name = uuid4().hex
    times = [LATER if kind == "d" else None for kind in kinds]
    return [{"value": index, "id": f"{name}/{index}", "stream": name, "at": at} for index, at in enumerate(times)]


def states(cluster, rows):
    return "".join(cluster.lookup(row["id"]).status[0] for row in rows)


@pytest.mark.parametrize("kinds", ["d" * 600, "od" * 300], ids=["delayed", "alternating"])
def test_many_rows_take_few_requests(cluster, monkeypatch, kinds):
    def send(self, target, group, message):
        sent.append(message)
        return original(self, target, group, message)

    sent = []
    original = Connection.send
    monkeypatch.setattr(Connection, "send", send)
    rows = rows_of(kinds)
    results = cluster.propose_each(rows)
    assert len(sent) < len(rows) / 10
    for row, result in zip(rows, results, strict=True):
        assert result == Delayed(row["id"], "waiting", LATER) if row["at"] else result.value == row["value"]
    assert cluster.propose_each(rows) == results


def test_rows_with_one_time_keep_their_order_and_a_retry_finds_their_entries(cluster):
    rows = [row | {"delay": -1} for row in rows_of("o" * 30)]
    cluster.propose_each(rows)
    eventually(lambda: cluster.lookup(rows[-1]["id"]).status == "committed")
    assert [entry.value for entry in islice(cluster.stream(rows[0]["stream"]).read(), 30)] == list(range(30))
    assert {result.status for result in cluster.propose_each(rows)} == {"committed"}


@pytest.mark.parametrize("kinds", ["ododo", "odddo", "dodod", "doood"])
@pytest.mark.parametrize("error", [IdUsedError, IdWaitingError, IdCancelledError])
def test_nothing_follows_a_refused_row(cluster, kinds, error):
    rows = rows_of(kinds)
    cluster.propose("other", id=rows[2]["id"], **({} if error is IdUsedError else {"at": LATER}))
    if error is IdCancelledError:
        cluster.cancel(rows[2]["id"])
    with pytest.raises(error) as caught:
        cluster.propose_each(rows)
    assert caught.value.index == 2
    assert states(cluster, rows[:2] + rows[3:]) == kinds[:2].replace("o", "c").replace("d", "w") + "aa"


@pytest.mark.parametrize("change", [{"value": "x" * 2_000_000}, {"delay": 1}, {"at": 5}], ids=["size", "both", "type"])
def test_nothing_follows_an_invalid_row(cluster, change):
    rows = rows_of("doddo")
    rows[2] |= change
    with pytest.raises(RejectedError) as caught:
        cluster.propose_each(rows)
    assert (caught.value.index, states(cluster, rows)) == (2, "wcaaa")


def test_a_row_cannot_take_the_id_of_an_earlier_delayed_row(cluster):
    first, second = rows_of("dd")
    with pytest.raises(IdWaitingError) as caught:
        cluster.propose_each([first, second, first, first | {"at": None}])
    assert (caught.value.index, states(cluster, [first, second])) == (3, "ww")


def test_an_id_that_is_taken_after_the_check_makes_the_outcome_unknown(redpaxos_cluster, monkeypatch):
    def hold_each(*arguments):
        redpaxos_cluster.propose("other", id=rows[1]["id"], at=LATER)
        return original(*arguments)

    redpaxos_cluster.end_revision()  # The client learns the cluster version.
    original = each.hold_each
    monkeypatch.setattr(each, "hold_each", hold_each)
    rows = rows_of("odo")
    with pytest.raises(OutcomeUnknownError, match="later ones may have succeeded") as caught:
        redpaxos_cluster.propose_each(rows)
    assert (caught.value.index, caught.value.request_id) == (1, rows[1]["id"])


@pytest.mark.parametrize(("count", "error"), [(1, NotDoneError), (2, OutcomeUnknownError)])
def test_after_an_outage_the_index_is_that_of_the_first_row_that_is_not_stored(
    redpaxos_cluster, monkeypatch, count, error
):
    def append(thread, appends, seconds, entries):
        original(thread, appends[:count], seconds, entries)
        raise NotDoneError("no quorum")

    redpaxos_cluster.end_revision()  # The client learns the cluster version.
    original = each._append  # noqa: SLF001
    monkeypatch.setattr(each, "_append", append)
    with pytest.raises(error) as caught:
        redpaxos_cluster.propose_each(rows_of("odoo"))
    assert caught.value.index == 1


def test_before_the_upgrade_each_delayed_row_is_sent_alone():
    with LocalCluster("memory", members=["n1"], settings={"max_cluster_version": 15}) as nodes:
        client = nodes.connect(timeout=60)
        rows = rows_of("doodd")
        client.propose_each(rows)
        assert states(client, rows) == "wccww"
