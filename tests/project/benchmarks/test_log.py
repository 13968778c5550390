"""The comparison of logs counts responses exactly, pairs the right rates, and still runs."""

import json
import os
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from benchmarks.__main__ import main
from benchmarks.log.base import BLANK_ID, BLANK_STREAM, Answers, keep_in_flight, with_new_ids
from benchmarks.log.comparison import (
    BASELINE,
    BATCHES,
    DOCUMENTS,
    FILLED,
    IN_STREAMS,
    LETTERS,
    READS,
    SINGLES,
    STREAMS,
    SUBSCRIBED,
    VALKEY,
    Outcome,
    actors_table,
    log_table,
)
from benchmarks.log.documents import order_document
from benchmarks.systems.checkout import THIS_CHECKOUT
from benchmarks.systems.processes import ProcessError
from redpaxos.paxos.storage.formats import RELEASE

pytestmark = pytest.mark.needs("Linux")


def run_loop(chunks, request_count):
    """Keep two requests in flight, each with two markers. Return the count, and what was sent."""
    sent = []
    connection = SimpleNamespace(recv=lambda _: chunks.pop(0), sendall=sent.append)
    answers = Answers(connection, b"done", 2, b"error")
    return keep_in_flight(connection, BLANK_ID + b"\n", answers, 2, lambda count: count < request_count), sent


def test_a_marker_that_spans_two_chunks_is_counted_once():
    chunks = [b"done do", b"ne d", b"o", b"ne done", b" done don", b"e"]
    count, sent = run_loop(chunks, 3)
    assert (count, chunks) == (3, [])
    assert [len(set(data.split())) for data in sent] == [2, 1]


def test_a_rejection_aborts_the_run():
    with pytest.raises(ProcessError, match="error: full"):
        run_loop([b"done err", b"or: full"], 2)


def test_each_request_gets_its_own_id_and_one_of_many_streams():
    requests = [line.split() for line in with_new_ids(BLANK_STREAM + b" " + BLANK_ID + b"\n", 100).splitlines()]
    assert len({request_id for _, request_id in requests}) == 100
    assert len({stream for stream, _ in requests}) > 50


def test_the_document_has_the_size_of_the_repeated_letters_and_many_arrays():
    document = order_document(4096)
    assert len(document) == 4096
    assert len(json.loads(document)["lines"]) > 20


def test_each_ratio_compares_rates_of_the_same_round():
    rates = {
        SINGLES: {"redpaxos": [20, 30], BASELINE: [10, 20]},
        BATCHES: {"redpaxos": [40, 60], STREAMS: [40, 30]},
    }
    assert log_table(Outcome({}, rates)).splitlines()[2:] == [
        f"| {SINGLES} | baseline | 25 | 15 | 1.75 | 1.50 to 2.00 |",
        f"| {BATCHES} | Redis Streams | 50 | 35 | 1.50 | 1.00 to 2.00 |",
    ]


def test_actors_are_compared_with_the_faster_streams_server_and_with_no_missing_peer():
    rates = {"actors": [1234], SUBSCRIBED: [617], "nodes": [1234], STREAMS: [100], VALKEY: [2468]}
    assert actors_table(Outcome({}, {"one": rates})).splitlines()[2:] == [
        "| one | no | 1,200 | 1.00 (1.00 to 1.00) | 0.50 (0.50 to 0.50) |  |",
        "| one | yes | 620 | 0.50 (0.50 to 0.50) | 0.25 (0.25 to 0.25) |  |",
    ]


@pytest.mark.prove
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.timeout(600)
def test_a_short_run_compares_actor_processes_with_nodes(tmp_path, monkeypatch):
    monkeypatch.setattr("os.environ", os.environ.copy())
    short = ["--rounds", "1", "--seconds", "0.1", "--json", str(tmp_path / "run.json"), "--data-dir", str(tmp_path)]

    ran = CliRunner().invoke(main, ["actors", *short])

    assert ran.exit_code == 0, ran.output
    loads = json.loads((tmp_path / "run.json").read_text())["rates"]
    assert len(loads) == 3
    assert all(rates[name][0] > 0 for rates in loads.values() for name in ("actors", SUBSCRIBED, "nodes"))


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_short_run_compares_every_load_with_the_baseline(tmp_path, monkeypatch):
    monkeypatch.setattr("os.environ", os.environ.copy())
    short = ["--rounds", "1", "--seconds", "0.1", "--entries", "2000", "--ids", "2000"]
    short += ["--before", str(THIS_CHECKOUT.directory)]

    ran = CliRunner().invoke(main, ["log", *short, "--json", str(tmp_path / "run.json"), "--data-dir", str(tmp_path)])

    assert ran.exit_code == 0, ran.output
    outcome = json.loads((tmp_path / "run.json").read_text())
    assert f"release {RELEASE}" in outcome["conditions"][BASELINE]
    assert list(outcome["rates"]) == [SINGLES, BATCHES, IN_STREAMS, LETTERS, DOCUMENTS, READS]
    assert FILLED in outcome["rates"][SINGLES]
    assert all(rate > 0 for rates in outcome["rates"].values() for (rate,) in rates.values())
