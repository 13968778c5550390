"""A read beyond a transaction's 2 MiB never looks like a missing key."""

import math

import pytest

from redpaxos.errors import ReadOmittedError
from redpaxos.kv import Condition, Get, GetTtl, Put, Range, Subject, Transaction

VALUE = b"x" * 800_000
READS = (Get("none"), Get("wide/0"), Get("wide/1"), Get("wide/2"), GetTtl("wide/0"), Range("wide/"), Get("none"))
USES = (bool, len, list, lambda items: items[0], lambda items: None in items)


def fill(kv):
    for number in range(3):
        kv.put(f"wide/{number}", VALUE)


def check(results):
    missing, first, second, *omitted = results
    assert (missing.items, missing.more) == ((), False)
    assert [first.items[0].value, second.items[0].value] == [VALUE, VALUE]
    assert [result.more for result in omitted] == [True] * 4
    assert omitted[1].ttl == math.inf
    for result in omitted:
        assert result.items != ()
        assert "items=<omitted>" in repr(result)
        for use in USES:
            with pytest.raises(ReadOmittedError, match="the transaction was executed"):
                use(result.items)


@pytest.mark.parametrize("holds", [True, False])
def test_the_items_of_an_omitted_read_raise_and_the_writes_are_done(cluster, holds):
    fill(cluster.kv)
    operations = [*READS, Put("done", b"yes")]
    is_absent = Condition("none" if holds else "wide/0", Subject.VERSION, "=", 0)
    branch = cluster.kv.txn([is_absent], operations if holds else [], [] if holds else operations)
    assert branch.succeeded == holds
    check(branch.results[:-1])
    assert cluster.kv.get("done").revision == branch.results[-1].revision


def test_a_submitted_transaction_marks_its_omitted_reads(redpaxos_cluster):
    fill(redpaxos_cluster.kv)
    check(redpaxos_cluster.kv.submit(Transaction((), READS, ())).result(60).results)


def test_a_range_that_asks_for_no_items_is_not_omitted(cluster):
    _, page, found = cluster.kv.txn([], [Put("a", b"1"), Range("a", limit=0), Get("a")]).results
    assert (page.items, page.more, found.items[0].value) == ((), True, b"1")
