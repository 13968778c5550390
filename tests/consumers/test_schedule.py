"""The schedule alone, without a thread or a clock."""

import ast
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from redpaxos import GiveUp, Retry
from redpaxos.consumers import reservations, shares
from redpaxos.consumers import schedule as module
from redpaxos.consumers.backlog import State
from redpaxos.consumers.reservations import Holds
from redpaxos.machines.kv.consumers import SHARD_COUNT, Failure, Shard, Straggler, Suspect
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.values import ERASED, Entry
from tests.consumers.bench import EPOCH, Bench


@pytest.mark.parametrize(("serial", "first", "later"), [(True, [1], [1, 2, 3]), (False, [1, 2], [1, 3])])
def test_a_pause_delays_other_streams_only_in_a_serial_consumer(serial, first, later):
    bench = Bench("aba", serial=serial)
    assert (bench.drain({1: KeyError()}), bench.state("*" if serial else "a")) == (first, State.PAUSED)
    bench.now = 1
    assert (bench.drain(), bench.schedule.backlogs) == (later, {})


def test_a_long_pause_keeps_its_stream_in_order_and_lets_others_pass():
    bench = Bench("aba")
    assert bench.drain({1: Retry(after=31)}) == [1, 2]
    bench.now = 30.9
    assert (bench.drain(), bench.schedule.wake_time(bench.now)) == ([], 31)
    bench.now = 31
    assert bench.start().attempt == 2


@pytest.mark.parametrize(("error", "retried"), [(KeyError(), [1, 2]), (ExceptionGroup("", [GiveUp()]), [])])
def test_a_parked_stream_counts_its_backlog_and_is_retried_unless_it_has_given_up(error, retried):
    bench = Bench("aa", attempts=1)
    assert (bench.drain({1: error}), bench.state("a")) == ([1], State.PARKED)
    assert bench.schedule.backlogs["a"].straggler().behind_count == 1
    bench.now = 60
    assert bench.drain() == retried


def test_a_dead_letter_takes_the_place_of_its_call_so_that_exceptions_cannot_pile_up():
    bench = Bench("abc", attempts=1, concurrency=2, dead_letter=print)
    letters = [bench.schedule.fail(bench.start(), KeyError(), 0) for _ in range(2)]
    assert (bench.start(), list(bench.schedule.running)) == (None, letters)
    bench.schedule.succeed(letters[0], 0)
    assert bench.drain() == [3]


@pytest.mark.parametrize("decision", [GiveUp(), Retry(after=3600)], ids=repr)
def test_decisions_are_no_outage_and_are_not_slowed_by_one(decision):
    bench = Bench("a" * 3000, unordered=True)
    assert (
        len(bench.drain(dict.fromkeys(range(1, 101), KeyError()) | dict.fromkeys(range(101, 3000), decision))) == 3000
    )


def test_an_outage_leaves_a_bounded_gap_between_calls_until_a_success():
    bench = Bench("a" * 5000, unordered=True, attempts=1, retry_parked=None)
    for _ in range(4000):
        bench.now += 0.0201
        bench.schedule.fail(bench.start(), KeyError(), bench.now)
        bench.commit()
    assert bench.start() is None
    bench.now += 0.0201
    assert len(bench.drain()) == 1000


def test_an_entry_that_was_put_back_keeps_its_place_in_the_log_after_a_restart():
    bench = Bench("ab")
    bench.schedule.fresh.entries.popleft()
    bench.schedule.restore("a", Straggler(1, 1, 1), 0, has_key=False)
    assert (bench.schedule.peek(0), bench.drain()) == (None, [1, 2])


@pytest.mark.parametrize(("failed_at", "retried_at"), [(-1, 10), (5, 65)], ids=["before the start", "after the start"])
def test_a_move_brings_no_further_retry_of_a_parked_entry(failed_at, retried_at):
    bench = Bench("a")
    bench.schedule.fresh.entries.clear()
    bench.now = 10
    bench.schedule.restore("a", Straggler(1, 1, 1, Failure(1, "KeyError", time=EPOCH + failed_at)), 10, has_key=True)
    while not bench.drain():
        bench.now += 1
    assert bench.now == retried_at


def test_refused_dead_letters_starve_no_parked_stream_that_is_far_from_theirs():
    bad = [*range(1, 41), 1000]
    bench = Bench([str(number) for number in range(1000)], attempts=1, concurrency=1, retry_parked=1, dead_letter=print)
    retried = []
    for step in range(3000):  # Each call takes a hundredth of a second.
        bench.now = step / 100
        if call := bench.start():
            revision = call.entries[0].revision
            retried += [revision] * (call.attempt > 1)
            if revision in bad:
                bench.schedule.fail(bench.schedule.fail(call, KeyError(), bench.now), OSError(), bench.now)
            else:
                bench.schedule.succeed(call, 0)
            bench.commit()
    assert retried.count(1000) >= 3
    assert len(retried) <= 30 * 20 + len(bad), "about 20 retries a second may fail"


def test_the_parked_entry_with_the_fewest_failures_is_retried_even_if_its_page_ends_early():
    bench = Bench("abc")
    schedule = bench.schedule
    schedule.fresh.entries.clear()
    for name, revision, count in ("a", 1, 20), ("c", 3, 1):
        schedule.restore(name, Straggler(revision, revision, 1, Failure(count, "KeyError")), 0, has_key=True)
    read = schedule.next_read()
    schedule.add_read(read, [bench.log[read.start - 1]], read.start + 1)
    assert schedule.peek(0).stream == "c"


def test_a_stream_that_exceeds_the_cache_is_passed_and_read_again_in_order(monkeypatch):
    monkeypatch.setattr(module, "WAITING_BYTES", 8000)
    bench = Bench("a" * 900 + "b", concurrency=2)
    first, other = bench.start(), bench.start()
    assert (other.entries[0].stream, len(bench.schedule.backlogs["a"].entries)) == ("b", 5)
    bench.schedule.succeed(first, 0)
    assert bench.drain() == list(range(2, 901))


def test_a_failed_batch_is_repeated_one_by_one_in_log_order():
    bench = Bench("abbacab", batch=5)
    bench.schedule.fail(bench.start(), KeyError(), 0)
    sizes = []
    while call := bench.start():
        sizes.append([entry.revision for entry in call.entries])
        bench.schedule.succeed(call, 0)
    assert sizes == [[1], [2], [3], [4], [5], [6, 7]]


def test_a_batch_that_runs_while_the_shards_change_is_neither_passed_nor_repeated():
    bench = Bench("abab", batch=3)
    call = bench.start()
    bench.schedule.assign(range(SHARD_COUNT), {}, 0)
    assert bench.positions() == {"a": 1, "b": 2}
    bench.schedule.fresh.add_page(bench.log[3:], 5, is_at_end=True)
    bench.schedule.succeed(call, 0)
    assert bench.drain() == [4]


def test_a_skip_during_a_retry_waits_for_that_call():
    bench = Bench("aa", attempts=1, concurrency=2)
    bench.drain({1: KeyError()})
    parked = bench.schedule.backlogs["a"].straggler()
    bench.now = 60
    call = bench.start()
    bench.schedule.adopt_edit("a", parked, Straggler(2, 2), bench.now)
    assert (bench.start(), bench.state("a")) == (None, State.OCCUPIED)
    bench.schedule.fail(call, KeyError(), bench.now)
    assert bench.drain() == [2]


@pytest.mark.parametrize("stale", [Shard(1), Shard(2, stragglers={"a": Straggler(1, 1)})])
def test_the_key_with_a_skip_stays_until_the_stored_shard_has_passed_the_entry(stale):
    bench = Bench("a", attempts=1)
    bench.drain({1: KeyError()})
    schedule = bench.schedule
    schedule.adopt_record([stale] * SHARD_COUNT, Holds())
    schedule.adopt_edit("a", schedule.backlogs["a"].straggler(), Straggler(2, 1), bench.now)
    shards = shares.own_shards(schedule, bench.record, 10**6, bench.now)
    assert schedule.take_changes() == {"a": Straggler(2, 1)}
    schedule.adopt_record([shards[number] for number in range(SHARD_COUNT)], Holds())
    schedule.sweep(bench.now)
    assert schedule.take_changes() == {"a": None}


def test_the_key_with_a_success_stays_until_the_stored_shard_has_passed_the_entry():
    """Celery may have started a task because of that key. A lost worker has written it, but not its shards."""
    bench = Bench("ba")
    schedule = bench.schedule
    schedule.restore("a", Straggler(2, 2, 1), bench.now, has_key=True)
    schedule.add_read(schedule.next_read(), bench.log[1:], 3)
    schedule.succeed(schedule.start(bench.log[1], bench.now), bench.now)
    assert schedule.take_changes()["a"].position == 3
    assert bench.drain() == [1]
    schedule.adopt_record([Shard(2)] * SHARD_COUNT, Holds())
    schedule.sweep(bench.now)
    assert schedule.take_changes() == {}
    schedule.adopt_record([Shard(3)] * SHARD_COUNT, Holds())
    schedule.sweep(bench.now)
    assert schedule.take_changes() == {"a": None}


def test_a_skip_that_arrives_late_is_no_retry_of_the_next_entry():
    bench = Bench("aa", attempts=1)
    bench.drain({1: KeyError()})
    parked = bench.schedule.backlogs["a"].straggler()
    bench.now = 60
    assert bench.drain({2: GiveUp()}) == [1, 2]
    bench.schedule.adopt_edit("a", parked, Straggler(2, 2), bench.now)
    assert (bench.drain(), bench.state("a")) == ([], State.PARKED)


def test_the_pause_of_a_hanging_entry_doubles_each_time_that_its_worker_ends_first():
    bench = Bench("a", time_limit=1)
    for seconds in (60, 120, 240):
        bench.schedule.abandon(bench.start(), bench.now)
        bench.schedule.sweep(bench.now)
        assert bench.state("a") is State.HELD
        bench.schedule.adopt_record(bench.record.shards, Holds())
        bench.schedule.sweep(bench.now)
        bench.now += seconds
        assert bench.schedule.wake_time(bench.now) == bench.now


def test_a_retry_of_an_erased_entry_waits_for_its_abandoned_call():
    bench = Bench("aa", time_limit=1)
    bench.schedule.abandon(call := bench.start(), 0)
    bench.schedule.sweep(0)
    bench.log[0] = Entry(1, 1, Ballot(1, "n1"), "", ERASED, stream="a")
    assert bench.drain() == []
    bench.schedule.adopt_edit("a", bench.schedule.backlogs["a"].straggler(), Straggler(1, 2), 0)
    assert (bench.drain(), bench.state("a")) == ([], State.HELD)
    bench.schedule.fail(call, KeyError(), 0)
    held = bench.schedule.backlogs["a"].straggler()
    bench.schedule.adopt_record(bench.record.shards, Holds())
    bench.schedule.adopt_edit("a", held, reservations.after(bench.schedule.outcomes[0], held, [1]), 0)
    bench.now = 1
    assert bench.drain() == [2]


def test_suspects_run_in_groups_and_those_of_a_dead_group_run_alone():
    for suspect, count in ((Suspect(1), 4), (Suspect(2), 1)):
        bench = Bench("abcdefghijklmnop", dict.fromkeys(range(1, 17), suspect), concurrency=16)
        assert len(list(iter(bench.start, None))) == count


@pytest.mark.parametrize("options", [{"attempts": 1}, {}], ids=str)
def test_slow_retries_get_a_fifth_of_the_time_while_new_entries_wait(options):
    bench = Bench([f"dead/{number}" for number in range(40)], **options)
    bench.drain(dict.fromkeys(range(1, 41), OSError()))
    new = [Entry(at, at, Ballot(1, "n1"), "", b"0", stream=str(at)) for at in range(41, 141)]
    bench.schedule.fresh.add_page(new, 141, is_at_end=True)
    bench.now = 61
    are_retries = []
    for _ in range(50):
        call = bench.start()
        bench.now += 1
        are_retries.append(call.attempt > 1)
        bench.schedule.fail(call, OSError(), bench.now) if call.attempt > 1 else bench.schedule.succeed(call, bench.now)
    assert are_retries == [True, False, False, False, False] * 10


def test_an_unordered_schedule_parks_single_entries():
    bench = Bench("aaa", unordered=True, attempts=1)
    assert (bench.drain({2: KeyError()}), list(bench.schedule.backlogs)) == ([1, 2, 3], ["2/a"])


@pytest.mark.parametrize("options", [{}, {"concurrency": 2}, {"batch": 3}], ids=str)
def test_ctrl_c_at_any_line_leaves_no_position_beyond_an_unhandled_entry(options):
    def run(bench, done):
        schedule, call = bench.schedule, None
        while call := call or ((entry := schedule.peek(0)) and schedule.start(entry, 0)):
            if any(entry.revision == 4 for entry in call.entries):
                schedule.fail(call, KeyError(), 0)
                call = None
                continue
            done.update(call.entries)
            call = schedule.follow(call, 0) or schedule.succeed(call, 0)

    def trace(frame, event, _):
        nonlocal left_count
        left_count -= event == "line" and frame.f_globals["__name__"].startswith("redpaxos.consumers")
        if left_count < 0:
            raise KeyboardInterrupt
        return trace

    left_count, line_count, tracer = -1, 0, sys.gettrace()
    while left_count < 0:
        bench, done = Bench("abacca", attempts=1, **options), set()
        line_count += 1
        left_count = line_count
        with suppress(KeyboardInterrupt):
            sys.settrace(trace)
            run(bench, done)
        sys.settrace(tracer)
        positions = bench.positions()
        assert [each for each in bench.log if each.revision < positions[each.stream] and each not in done] == []


def test_only_the_schedule_writes_its_fields():
    def is_field(node):
        return isinstance(node, ast.Attribute) and ast.unparse(node.value).endswith("schedule")

    def writes(node):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and is_field(node.func.value):
            return node.func.attr in ("add", "append", "clear", "discard", "extend", "pop", "remove", "update")
        is_written = isinstance(getattr(node, "ctx", None), ast.Store | ast.Del)
        return is_written and is_field(node.value if isinstance(node, ast.Subscript) else node)

    assert writes(ast.parse("self.schedule.changed = 1").body[0].targets[0])
    trees = {path.name: ast.parse(path.read_text()) for path in Path(module.__file__).parent.glob("*.py")}
    assert [(name, each.lineno) for name, tree in trees.items() for each in ast.walk(tree) if writes(each)] == []
