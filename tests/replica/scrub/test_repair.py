"""A damaged row is replaced only by a copy that is safe, and the node stops only if no copy can come."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.errors import UnrepairableError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.members import first_members
from redpaxos.protocol.messages.local import DamageFound, DamageRepaired
from redpaxos.protocol.messages.repair import AskCopy, LearnedCopy, LearnedRow, VoteCopy
from redpaxos.protocol.slots.rewriting import compacted, reduced, without_values
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.records import Horizon, KnownChosen, Learned, PeerStore, Truncated, Voted
from redpaxos.replica.scrub.repair import FAILED_ATTEMPT_COUNT, REPAIR, Repair
from redpaxos.replica.scrub.replies import send_learned, send_vote
from tests.helpers.node_context import BLUE, FIRST, MEMBERS, RED, batch, context, empty_store, keep, started

CHOSEN = Ballot(2, "p1")
VALUE = batch(BLUE)
VOTE = Damage("vote", LOG, 0)
LEARNED = Damage("learned", LOG, 0)
ROW = Learned(LOG, 0, CHOSEN, VALUE, 1, 1, ())
NEXT_ROW = Learned(LOG, 1, CHOSEN, batch(RED), 2, 1, ())
TRIMMED = Horizon(LOG, first_revision=2)
COPY = LearnedCopy(LOG, 0, LearnedRow(CHOSEN, VALUE, 1, 1), Horizon(LOG), 0)
PURGED_COPY = LearnedCopy(LOG, 0, LearnedRow(CHOSEN, b"purged", 1, 1), TRIMMED, 0)
COMPACTED_COPY = LearnedCopy(LOG, 0, LearnedRow(CHOSEN, compacted(ROW, empty_store()) or b"", 1, 1), TRIMMED, 1)
DAMAGED_COPY = replace(COPY, row=None, is_damaged=True)
DELETED_COPY = LearnedCopy(LOG, 0, None, TRIMMED, 1)


def store_with(*records):
    """Return a store of a1 whose vote in slot 0 has lost to the chosen value."""
    store = empty_store("a1")
    peers = [PeerStore(f"{name}/log", name) for name in MEMBERS]
    store.write([Voted(LOG, 0, FIRST, batch(RED)), KnownChosen(LOG, 2), ROW, NEXT_ROW, *peers, *records], sync=True)
    return store


def asking(damage, *records, membership=None):
    """Return a repair that has asked for the row, and its store."""
    store = store_with(*records)
    assert store.flip_bit(damage)
    node = context("a1", membership=membership)
    repair = Repair(node, store)
    assert REPAIR in started(repair.add(damage))
    assert said(repair.expired()) == [AskCopy(LOG, 0)]
    return repair, store


def said(effects):
    return [send.message for send in effects.send]


def test_a_vote_becomes_an_inherited_vote_for_the_chosen_value_at_its_ballot():
    repair, store = asking(VOTE)
    keep(store, repair.take("a2", COPY))
    assert repair.take("a3", COPY) is NOTHING
    assert store.votes(LOG, 0, 0, 0) == [Voted(LOG, 0, CHOSEN, VALUE, inherited=True)]
    effects = repair.expired()
    assert (effects.send_local, effects.timers, repair.damaged) == ((DamageRepaired(VOTE),), (), {})
    assert repair.take("a3", COPY) is NOTHING


def test_a_purged_value_never_becomes_a_vote():
    repair, _ = asking(VOTE)
    effects = repair.take("a2", PURGED_COPY)
    assert (effects.persist, said(effects)) == ((), [AskCopy(LOG, 0, wants_vote=True)])
    assert repair.take("a3", PURGED_COPY) is NOTHING


def test_a_slot_without_entries_is_a_vote_only_if_it_is_not_purged():
    repair, store = asking(VOTE)
    purged = without_values(replace(ROW, command_count=0), 2, store)
    assert repair.take("a2", replace(PURGED_COPY, row=LearnedRow(CHOSEN, purged, 1, 0))).persist == ()
    assert repair.take("a3", replace(PURGED_COPY, row=LearnedRow(CHOSEN, VALUE, 1, 0))).persist


def test_only_a_members_vote_from_the_choosing_ballot_on_is_copied():
    repair, _ = asking(VOTE)
    assert repair.take("a2", VoteCopy(LOG, 0, CHOSEN, VALUE)) is NOTHING
    repair.take("a2", PURGED_COPY)
    assert repair.take("a2", VoteCopy(LOG, 0, FIRST, batch(RED))) is NOTHING
    assert repair.take("stranger", VoteCopy(LOG, 0, CHOSEN, VALUE)) is NOTHING
    effects = repair.take("a3", VoteCopy(LOG, 0, CHOSEN, VALUE))
    assert effects.persist == (Voted(LOG, 0, CHOSEN, VALUE, inherited=True),)


def test_a_vote_that_was_truncated_meanwhile_does_not_come_back():
    repair, store = asking(VOTE)
    store.write([Truncated(LOG, 1)], sync=True)
    assert repair.take("a2", COPY).persist == ()


@pytest.mark.parametrize("damage", [VOTE, LEARNED])
@pytest.mark.parametrize("copy", [replace(COPY, slot=1), replace(COPY, group="decree:a"), replace(COPY, row=None)])
def test_an_answer_without_this_row_changes_nothing(damage, copy):
    repair, _ = asking(damage)
    assert repair.take("a2", copy) is NOTHING


def test_a_learned_row_is_replaced_and_the_next_one_follows_immediately():
    repair, store = asking(LEARNED)
    store.flip_bit(VOTE)
    assert repair.add(VOTE) is NOTHING
    keep(store, repair.take("a2", COPY))
    assert store.learned(LOG, 0, 0) == [ROW]
    assert started(repair.expired())[REPAIR].after_seconds == 0
    assert list(repair.damaged) == [VOTE]


@pytest.mark.parametrize(
    ("copy", "own", "is_taken"),
    [
        (PURGED_COPY, (), False),
        (PURGED_COPY, (TRIMMED,), True),
        (replace(PURGED_COPY, horizon=replace(TRIMMED, first_id_revision=2)), (TRIMMED,), False),
        (PURGED_COPY, (replace(TRIMMED, purged_slot=1),), False),
        (COMPACTED_COPY, (TRIMMED,), False),
        (COMPACTED_COPY, (TRIMMED, Truncated(LOG, 1)), True),
        (DELETED_COPY, (TRIMMED,), False),
        (DELETED_COPY, (Truncated(LOG, 1),), False),
        (DELETED_COPY, (TRIMMED, Truncated(LOG, 1)), True),
    ],
)
def test_a_copy_that_lacks_something_is_taken_only_if_this_store_needs_no_more(copy, own, is_taken):
    repair, store = asking(LEARNED, *own)
    keep(store, repair.take("a2", copy))
    assert repair.expired().send_local == ((DamageRepaired(LEARNED),) if is_taken else ())


@pytest.mark.parametrize(
    ("copy", "own", "asks"),
    [
        (COMPACTED_COPY, (TRIMMED,), True),
        (DELETED_COPY, (TRIMMED,), True),
        (DELETED_COPY, (Truncated(LOG, 1),), False),
        (PURGED_COPY, (), False),
        (replace(COPY, truncated_end=1), (), False),
    ],
)
def test_a_log_that_must_truncate_before_its_repair_asks_for_the_snapshot_reports(copy, own, asks):
    repair, _ = asking(LEARNED, *own)
    assert said(repair.take("a2", copy)) == ([AskCopy(LOG, 0, wants_vote=True)] if asks else [])


def answer_always(repair, answers):
    for _ in range(FAILED_ATTEMPT_COUNT):
        for source, copy in answers:
            repair.take(source, copy)
        repair.expired()


NO_VOTE = VoteCopy(LOG, 0, ZERO, b"")
HOPELESS = [
    (LEARNED, [("a2", DAMAGED_COPY), ("a3", DAMAGED_COPY)]),
    (VOTE, [*((name, PURGED_COPY) for name in MEMBERS), ("a2", NO_VOTE), ("a3", NO_VOTE)]),
    # The copy is never written, as on a disk that damages the row again.
    (LEARNED, [("a2", COPY)]),
]


@pytest.mark.parametrize(("damage", "answers"), HOPELESS)
def test_the_node_stops_if_no_copy_can_repair_the_row(damage, answers):
    repair, _ = asking(damage)
    with pytest.raises(UnrepairableError, match=r"in slot 0 of 'log' is damaged.*keep this directory"):
        answer_always(repair, answers)


@pytest.mark.parametrize(("damage", "answers"), HOPELESS)
def test_the_node_waits_while_a_store_is_silent(damage, answers):
    repair, _ = asking(damage)
    answer_always(repair, answers[:-1])
    assert repair.damaged == {damage: 0}


def test_the_node_does_not_wait_for_a_removed_member():
    repair, _ = asking(LEARNED, membership=first_members((*MEMBERS, "a4")).without("a3", 1))
    with pytest.raises(UnrepairableError):
        answer_always(repair, [("a2", DAMAGED_COPY)])


def test_a_store_sends_its_intact_rows_and_never_a_damaged_one():
    store = store_with()
    ask = AskCopy(LOG, 0)
    assert said(send_learned("a2", ask, store)) == [COPY]
    assert said(send_vote("a2", ask, store)) == [VoteCopy(LOG, 0, FIRST, batch(RED))]
    assert said(send_learned("a2", AskCopy(LOG, 2), store)) == [replace(COPY, slot=2, row=None)]
    assert said(send_vote("a2", AskCopy(LOG, 2), store)) == [replace(NO_VOTE, slot=2)]
    for damage, send, answer in ((LEARNED, send_learned, DAMAGED_COPY), (VOTE, send_vote, NO_VOTE)):
        store.flip_bit(damage)
        effects = send("a2", ask, store)
        assert (said(effects), effects.send_local) == ([answer], (DamageFound(damage),))


def test_the_log_lines_name_the_row():
    assert str(DamageFound(VOTE)) == "the vote in slot 0 of 'log' is damaged"
    assert str(DamageRepaired(LEARNED)).startswith("the value in slot 0 of 'log' was damaged, and is repaired")


def test_a_row_that_is_compacted_here_waits_for_a_compacted_copy():
    own = replace(TRIMMED, purged_slot=1)
    repair, store = asking(LEARNED, own, Truncated(LOG, 1))
    for _ in range(2 * FAILED_ATTEMPT_COUNT):
        # The record is not kept, as in a store that has the slot's ids only in its tombstones.
        effects = repair.take("a2", replace(PURGED_COPY, horizon=own))
        assert (len(effects.persist), effects.timers) == (1, ())
        repair.take("a3", DAMAGED_COPY)
        repair.expired()
    repair.take("a2", replace(PURGED_COPY, horizon=own))
    keep(store, repair.take("a3", replace(COMPACTED_COPY, horizon=own)))
    assert repair.expired().send_local == (DamageRepaired(LEARNED),)


def reduced_copy():
    row = replace(ROW, value=batch(BLUE, BLUE), new_ids=((BLUE.id, 1),))
    store = empty_store()
    store.write([row], sync=True)
    return replace(COPY, row=LearnedRow(CHOSEN, reduced(row, store), 1, 1), truncated_end=1)


def test_a_reduced_value_never_becomes_a_vote():
    repair, _ = asking(VOTE)
    effects = repair.take("a2", reduced_copy())
    assert (effects.persist, said(effects)) == ((), [AskCopy(LOG, 0, wants_vote=True)])


def test_a_vote_whose_slot_the_others_have_reduced_waits_for_its_truncation():
    repair, store = asking(VOTE)
    answer_always(repair, [(name, copy) for name in MEMBERS for copy in (reduced_copy(), NO_VOTE)])
    store.write([Truncated(LOG, 1)], sync=True)
    assert repair.expired().send_local == (DamageRepaired(VOTE),)


def test_a_row_that_is_repaired_with_a_reduced_copy_is_never_replayed():
    repair, store = asking(LEARNED)
    keep(store, repair.take("a2", reduced_copy()))
    assert (store.learned(LOG, 0, 0)[0].value, store.truncated(LOG)) == (reduced_copy().row.value, 1)
