"""Which results prune() deletes, and which it never does."""

import json
import math
import time
from datetime import timedelta
from itertools import count

import pytest
from celery import Celery

from redpaxos import RejectedError
from redpaxos.celery import OnceTask
from redpaxos.once import PruneResult, once, prune, pruning


def store(client, key, days=None, state="done"):
    dated = {} if days is None else {"at_ms": int((time.time() - days * 86400) * 1000)}
    client.kv.put(f"once/{key}", json.dumps({"state": state, "token": 1, **dated}))


def keys(client):
    return {item.key.removeprefix("once/") for item in client.kv.items("once/")}


def test_old_results_are_pruned_above_the_quota_and_undated_ones_on_request(client, exceed_quota):
    for key, days in {"old": 31, "recent": 29, "future": -1, "undated": None}.items():
        store(client, key, days)
    store(client, "died", 99, "started")
    client.kv.put("once/foreign", b"\xff")
    exceed_quota()
    size_bytes = len("once/old") + len(client.kv.get("once/old").value) + 256
    month = timedelta(days=30)
    assert prune(client, older_than=month, prefix="other").pruned_count == 0
    assert prune(client, older_than=month, dry_run=True) == PruneResult(1, size_bytes, 2, 1, 1)
    assert prune(client, older_than=month) == PruneResult(1, size_bytes, 2, 1, 1)
    assert prune(client, older_than=math.inf, undated=True).pruned_count == 1
    assert keys(client) == {"recent", "future", "died", "foreign"}


def test_a_running_job_keeps_its_lock_and_a_pruned_one_runs_again(client):
    runs = count()

    @once(client, key="job")
    def job():
        assert prune(client, older_than=0, undated=True) == PruneResult(0, 0, 0, 0, 1)
        return next(runs)

    assert job() == job() == 0
    assert prune(client, older_than=3600, undated=True).recent_count == 1
    assert prune(client, older_than=0).pruned_count == 1
    assert job() == 1


def test_the_result_of_a_celery_task_is_pruned(client):
    @Celery(set_as_current=False).task(base=OnceTask, once_key="task", once_cluster=client, shared=False)
    def task():
        return 7

    assert task() == 7
    assert prune(client, older_than=0).pruned_count == 1


def test_a_job_that_loses_its_result_at_the_quota_is_still_dated(client, exceed_quota):
    once(client, key="job")(lambda: str(exceed_quota()))()
    assert prune(client, older_than=3600, undated=True).recent_count == 1


def test_a_job_that_starts_between_the_read_and_the_deletion_is_kept(client, monkeypatch):
    for key in "abc":
        store(client, key, 1)
    page = client.kv.ls("once/")
    monkeypatch.setattr(pruning, "_pages", lambda *_: [page.items])

    @once(client, key="b", keep=0)
    def job():
        return prune(client, older_than=0).pruned_count

    assert job() == 2
    assert keys(client) == {"b"}


@pytest.mark.parametrize(
    "bad",
    [{"older_than": age} for age in (-1, math.nan, None, True, "old", timedelta(days=-1))]
    + [{"undated": "no"}, {"dry_run": None}, {"prefix": None}],
)
def test_a_bad_argument_deletes_nothing(client, bad):
    store(client, "old", 1)
    with pytest.raises(RejectedError):
        prune(client, **{"older_than": 0, **bad})
    assert keys(client) == {"old"}
