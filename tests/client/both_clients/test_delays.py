"""Both clients propose values for later, and cancel them."""

import math
import time
from datetime import UTC, datetime, timedelta, timezone
from hashlib import sha256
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
from redpaxos.rpc.commands import Commands
from tests.helpers.cluster import eventually

LATER = datetime(2100, 1, 1, 12, 0, 0, 1, tzinfo=timezone(timedelta(hours=2)))


@pytest.fixture
def name():
    return uuid4().hex


def test_a_value_waits_until_it_is_cancelled(cluster, name):
    waiting = Delayed(name, "waiting", datetime(2100, 1, 1, 10, 0, 0, 1000, tzinfo=UTC))
    assert cluster.propose("tea", id=name, at=LATER) == cluster.propose("tea", id=name, delay=0) == waiting
    assert (cluster.lookup(name).status, bool(cluster.lookup(name))) == ("waiting", False)
    with pytest.raises(IdWaitingError, match="another value or stream waits"):
        cluster.propose("cake", id=name, delay=0)
    assert (cluster.cancel(name), cluster.cancel(name), cluster.cancel(uuid4())) == (True, True, False)
    assert cluster.propose("tea", id=name, at=LATER) == Delayed(name, "cancelled")
    assert cluster.lookup(name).status == "absent"


def test_a_value_is_appended_with_its_stream_and_headers(cluster, name):
    delayed = cluster.propose("tea", stream=name, headers={"by": "ann"}, delay=timedelta(milliseconds=50))
    eventually(lambda: cluster.lookup(delayed.id).status == "committed")
    entry = next(cluster.log(prefix=name))
    assert (entry.id, entry.value, entry.version, entry.headers) == (delayed.id, "tea", 1, {"by": "ann"})
    assert delayed.status == "committed" or entry.time >= delayed.due
    assert cluster.propose("tea", id=delayed.id, stream=name, at=LATER) == Delayed(delayed.id, "committed")
    assert not cluster.cancel(delayed.id)
    with pytest.raises(IdUsedError):
        cluster.propose("cake", id=delayed.id, stream=name, at=LATER)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"delay": -4e8}, "ten years in either direction, found -400000000"),
        ({"delay": time.time()}, "for a point in time, pass at="),
        *(({"delay": delay}, "seconds or a timedelta") for delay in (math.nan, math.inf, True, "5", LATER)),
        ({"at": 1_800_000_000}, "at must be a datetime with a time zone, found 1800000000"),
        ({"at": LATER.replace(tzinfo=None)}, "at has no time zone"),
        ({"at": datetime.fromtimestamp(60, UTC)}, "the years 1974 to 2285"),
        ({"at": datetime.max.replace(tzinfo=UTC)}, "the years 1974 to 2285"),
        ({"at": LATER, "delay": 1}, "not both"),
        ({"delay": 1, "if_last_revision": 0}, "cannot have if_version or if_last_revision"),
        ({"delay": 1, "if_version": 0, "stream": "s"}, "cannot have if_version or if_last_revision"),
        ({"delay": 1, "stream": ""}, "stream"),
    ],
    ids=lambda given: given if isinstance(given, str) else ",".join(given),
)
def test_bad_input_is_refused_with_its_cause(cluster, name, options, cause):
    with pytest.raises(RejectedError, match=cause):
        cluster.propose("tea", id=name, **options)
    assert cluster.lookup(name).status == "absent"


@pytest.mark.parametrize("given", [None, "", 7])
def test_a_cancellation_needs_an_id(cluster, given):
    with pytest.raises(RejectedError, match="id"):
        cluster.cancel(given)


def test_without_an_answer_the_error_has_the_id_for_a_retry(cluster, cable):
    cluster.cancel("unknown")
    cable.is_cut = True
    with pytest.raises(OutcomeUnknownError) as caught:
        cluster.propose("tea", at=LATER, timeout=0.05)
    cable.is_cut = False
    assert cluster.propose("tea", id=caught.value.request_id, at=LATER).status == "waiting"


def test_erasing_a_whole_stream_cancels_its_values_and_no_others(cluster, name):
    for number in range(120):
        cluster.propose(number, id=f"{name}/{number}", stream=name, at=LATER)
    cluster.propose("kept", id=name, stream=f"{name}/other", at=LATER)
    cluster.propose("now", stream=name)
    assert [cluster.stream(name).erase(**options) for options in ({"before": 1}, {}, {})] == [0, 121, 0]
    assert [cluster.lookup(each).status for each in (name, f"{name}/119")] == ["waiting", "absent"]


def test_a_program_cannot_delete_the_keys(cluster, name):
    cluster.propose("tea", id=name, at=LATER)
    cluster.kv.delete_prefix("ids/")
    with pytest.raises(RejectedError, match="hold delayed proposals"):
        cluster.kv.delete_prefix("ids/delayed/#/queue/")
    assert cluster.propose("tea", id=name, delay=0).status == "waiting"


def test_a_committed_value_is_never_reported_as_not_done(redpaxos_cluster, monkeypatch):
    async def lose_the_leader(*_):
        raise NotDoneError("no leader")

    redpaxos_cluster.propose("tea", id="late")
    monkeypatch.setattr(Commands, "commit_append", lose_the_leader)
    with pytest.raises(OutcomeUnknownError, match="is in the log"):
        redpaxos_cluster.propose("cake", id="late", delay=0)


@pytest.mark.parametrize("error", [IdWaitingError, IdCancelledError])
def test_every_way_to_propose_refuses_an_id_that_is_in_use(cluster, name, error):
    cluster.propose("tea", id=name, at=LATER)
    if error is IdCancelledError:
        cluster.cancel(name)
    for propose in (
        lambda: cluster.propose("tea", id=name),
        lambda: cluster.propose("tea", id=name, headers={"by": "ann"}),
        lambda: cluster.propose("cake", id=name, at=LATER),
        lambda: cluster.propose("tea", id=name, stream=name, at=LATER),
        lambda: cluster.propose_many(["tea"], id=name),
        lambda: cluster.stream(name).append("tea", id=name, if_version=0),
        lambda: cluster.append_to_streams({name: ["tea"]}, id=name),
        lambda: cluster.propose_each([{"value": "tea", "id": name}, {"value": 1, "id": f"{name}/next"}]),
    ):
        with pytest.raises(error, match=name):
            propose()
    assert not cluster.lookup(f"{name}/next")
    assert cluster.propose("tea", id=name, at=LATER).status == ("waiting" if error is IdWaitingError else "cancelled")


@pytest.mark.parametrize("time", [{"delay": 60}, {"at": LATER + timedelta(seconds=1)}])
def test_a_cancelled_id_cannot_be_rescheduled(cluster, name, time):
    cluster.propose("tea", id=name, at=LATER)
    cluster.cancel(name)
    with pytest.raises(IdCancelledError, match="only a new or rescheduled reminder needs a new id"):
        cluster.propose("tea", id=name, **time)


@pytest.mark.parametrize("delay", [-0.001, timedelta(days=-3650)])
def test_a_negative_delay_means_now(cluster, name, delay):
    cluster.propose("tea", id=name, delay=delay)
    eventually(lambda: cluster.lookup(name).status == "committed")


class Moment(datetime):
    """Has its own arithmetic, as the times of pendulum do."""

    def __sub__(self, other):
        raise AttributeError

    __rsub__ = __sub__


def test_a_subclass_of_datetime_is_a_time(cluster, name):
    at = Moment(2100, 1, 1, 12, tzinfo=LATER.tzinfo)
    assert cluster.propose("tea", at=at).due == datetime(2100, 1, 1, 10, tzinfo=UTC)
    entry = cluster.propose("now", stream=name)
    assert next(cluster.log(prefix=name, since=Moment(2020, 1, 1, tzinfo=UTC))).id == entry.id


def test_every_reader_gets_the_same_key_and_no_header(cluster, name):
    cluster.propose("tea", id=name, stream=name, at=datetime(2020, 1, 1, tzinfo=UTC))
    eventually(lambda: cluster.lookup(name).status == "committed")
    key = f"1577836800000-d{sha256(name.encode()).hexdigest()[:16]}"
    entry = next(cluster.stream(name).read())
    assert (entry.key, entry.to_dict()["key"], entry.headers) == (key, key, {})
    assert cluster.propose("tea", id=name, stream=name).key == key
    cluster.erase([entry.revision])
    assert next(cluster.log(entry.revision)).key == key
