"""Catch-up: pub/sub never repeats a lost message, so a learner asks for the slots that it misses."""

import pytest

from redpaxos.paxos.consensus.catch_up import CATCH_UP, NEXT_PAGE, CatchingUpLearner
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import ACCEPTORS, LEARNERS, NOTHING, Effects, Send, StartTimer, sending, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Expired, Proposed, SlotsSkipped, Trimmed
from redpaxos.protocol.messages.replicas import SnapshotPage, SnapshotSaved
from redpaxos.protocol.messages.wire import (
    Accepted,
    AskChosen,
    AskVotes,
    ChosenPage,
    Decided,
    Heartbeat,
    Vote,
    VotesPage,
)
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.records import Learned, Truncated
from tests.helpers.node_context import BLUE, FIRST, SETTINGS, batch, context, empty_store
from tests.replica.execution.stored_slots import numbered_page

VALUE = batch(BLUE)
WAIT = Effects(timers=(StartTimer(CATCH_UP, SETTINGS.fetch_backoff_seconds, SETTINGS.fetch_backoff_seconds),))
LEADER_KNOWS_FIVE = Heartbeat(Ballot(3, "p1"), 5)


def waiting(seconds: float) -> Effects:
    """Return the effects that start the catch-up timer."""
    return Effects(timers=(StartTimer(CATCH_UP, seconds, SETTINGS.fetch_backoff_seconds),))


def new_learner(node: str = "n9") -> CatchingUpLearner:
    """Return a learner that has received nothing."""
    return CatchingUpLearner(LOG, context(node), empty_store(node))


def chosen_slots(first: int, end: int) -> tuple[Chosen, ...]:
    """Return the local messages for slots with this value."""
    return tuple(Chosen(slot, FIRST, VALUE) for slot in range(first, end))


def test_a_learner_that_misses_slots_waits_a_moment_before_it_asks() -> None:
    learner = new_learner()
    assert learner.handle("p1", LEADER_KNOWS_FIVE) == WAIT
    assert learner.known_end == 5
    assert learner.handle("p1", LEADER_KNOWS_FIVE) == NOTHING


def test_a_snapshot_page_says_that_all_slots_before_it_are_chosen() -> None:
    learner = new_learner()
    assert learner.handle("p1", SnapshotPage(5, 0, 0, b"", 0)) == WAIT
    assert learner.known_end == 5
    assert learner.handle("n9", Expired(CATCH_UP)) == sending("p1", AskChosen(0)) + WAIT


def test_a_learner_that_misses_nothing_asks_nothing() -> None:
    learner = new_learner()
    assert learner.handle("p1", Heartbeat(FIRST, 0)) == NOTHING
    assert learner.handle("n9", Proposed(0, FIRST, VALUE)) == NOTHING
    assert learner.handle("n9", Expired(CATCH_UP)) == NOTHING


def test_a_node_does_not_ask_itself_for_missing_slots() -> None:
    assert new_learner("p1").handle("p1", LEADER_KNOWS_FIVE) == NOTHING


def test_a_stuck_learner_asks_the_nodes_ahead_in_turn_and_then_the_acceptors() -> None:
    learner = new_learner()
    learner.handle("p1", LEADER_KNOWS_FIVE)
    learner.handle("p2", LEADER_KNOWS_FIVE)
    asked = [learner.handle("n9", Expired(CATCH_UP)) for _ in range(4)]
    assert asked == [
        sending("p2", AskChosen(0)) + WAIT,
        sending("p1", AskChosen(0)) + WAIT,
        sending(ACCEPTORS, AskVotes(0, 4)) + WAIT,
        sending("p2", AskChosen(0)) + WAIT,
    ]


def test_the_sender_of_a_later_slot_is_asked_for_the_missing_ones() -> None:
    learner = new_learner()
    assert learner.handle("p1", Decided(FIRST, 5, VALUE)) == WAIT
    assert learner.handle("n9", Expired(CATCH_UP)) == sending("p1", AskChosen(0)) + WAIT


def test_a_learner_that_makes_progress_asks_no_node() -> None:
    learner = new_learner()
    learner.handle("p1", LEADER_KNOWS_FIVE)
    assert learner.handle("n8", ChosenPage(0, ((FIRST, VALUE),), 1)).timers == WAIT.timers
    learner.handle("p1", Decided(FIRST, 1, VALUE))
    assert learner.handle("n9", Expired(CATCH_UP)) == WAIT


def test_a_learner_that_has_caught_up_stops_asking() -> None:
    learner = new_learner()
    learner.handle("p1", Heartbeat(FIRST, 1))
    learner.handle("n8", ChosenPage(0, ((FIRST, VALUE),), 1))
    assert learner.handle("n9", Expired(CATCH_UP)) == NOTHING


def test_a_learner_that_counted_a_quorum_but_never_saw_the_value_asks_for_it() -> None:
    learner = new_learner()
    assert learner.handle("a1", Accepted(FIRST, 0, 0)) == NOTHING
    assert learner.handle("a2", Accepted(FIRST, 0, 0)) == WAIT
    assert learner.handle("n9", Expired(CATCH_UP)) == sending(ACCEPTORS, AskVotes(0, 0)) + WAIT
    assert learner.handle("a1", VotesPage((Vote(0, FIRST, VALUE),))).send_local == (Chosen(0, FIRST, VALUE),)


def test_votes_sent_on_request_count_like_all_others() -> None:
    learner = new_learner()
    page = VotesPage((Vote(0, FIRST, VALUE),))
    assert learner.handle("a1", page) == NOTHING
    assert learner.handle("a1", page) == NOTHING
    assert learner.handle("a2", page).send_local == (Chosen(0, FIRST, VALUE),)
    assert learner.handle("a3", page) == NOTHING


def test_after_a_page_that_is_not_the_last_the_next_is_requested_immediately() -> None:
    learner = new_learner()
    effects = learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9))
    assert effects.send == (Send("p1", AskChosen(1)),)
    assert learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9)).send == ()


def test_after_the_last_page_nothing_is_requested() -> None:
    learner = new_learner()
    assert learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 1)) == Effects(send_local=chosen_slots(0, 1)), (
        "it is the only one"
    )
    learner.handle("p1", ChosenPage(1, ((FIRST, VALUE),), 3))
    assert learner.handle("p1", ChosenPage(2, ((FIRST, VALUE),), 3)) == Effects(send_local=chosen_slots(2, 3))


def test_a_learner_far_behind_pauses_between_pages_while_others_decide() -> None:
    learner = new_learner()
    assert learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),) * 10, 100)).send == (Send("p1", AskChosen(10)),), (
        "the first page"
    )
    rest = StartTimer(NEXT_PAGE, SETTINGS.page_pause_seconds)
    assert learner.handle("p1", ChosenPage(10, ((FIRST, VALUE),) * 10, 104)) == Effects(
        send_local=chosen_slots(10, 20), timers=(*waiting(SETTINGS.retry_seconds).timers, rest)
    )
    assert learner.handle("n9", Expired(NEXT_PAGE)) == sending("p1", AskChosen(20)) + waiting(SETTINGS.retry_seconds)


def test_a_learner_pauses_only_if_it_learns_more_than_twice_as_fast_as_others_decide() -> None:
    learner = new_learner()
    learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),) * 10, 100))
    assert learner.handle("p1", ChosenPage(10, ((FIRST, VALUE),) * 10, 105)).send == (Send("p1", AskChosen(20)),), (
        "5 for 10"
    )
    assert learner.handle("p1", ChosenPage(20, ((FIRST, VALUE),) * 10, 109)).timers != (), "9 for 20"


def test_a_learner_far_behind_does_not_pause_while_nothing_is_decided() -> None:
    learner = new_learner()
    for first_slot in range(0, 50, 10):
        page = ChosenPage(first_slot, ((FIRST, VALUE),) * 10, 100)
        assert learner.handle("p1", page).send == (Send("p1", AskChosen(first_slot + 10)),)


def test_a_learner_stops_pausing_if_nothing_was_decided_during_a_pause() -> None:
    learner = new_learner()
    pages = [ChosenPage(10 * place, ((FIRST, VALUE),) * 10, end) for place, end in enumerate((100, 101, 101, 101, 102))]
    assert [bool(learner.handle("p1", page).send) for page in pages] == [True, False, True, True, False]


def test_a_later_catch_up_is_not_measured_by_an_earlier_one() -> None:
    learner = new_learner()
    learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),) * 10, 10))
    learner.handle("p1", ChosenPage(10, ((FIRST, VALUE),) * 10, 1000))
    assert learner.handle("p1", ChosenPage(20, ((FIRST, VALUE),) * 10, 1001)).send == ()


def test_a_learner_that_has_caught_up_during_its_pause_requests_no_page() -> None:
    learner = new_learner()
    learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 3))
    learner.handle("p1", ChosenPage(1, ((FIRST, VALUE),), 3))
    learner.handle("p1", Decided(FIRST, 2, VALUE))
    assert learner.handle("n9", Expired(NEXT_PAGE)) == NOTHING
    learner.handle("n9", Expired(CATCH_UP))
    assert learner.handle("p1", LEADER_KNOWS_FIVE) == WAIT, "the next missing slot waits only the usual time"


def test_while_pages_arrive_no_other_node_is_asked_before_one_is_overdue() -> None:
    learner = new_learner()
    patient = StartTimer(CATCH_UP, SETTINGS.retry_seconds, SETTINGS.fetch_backoff_seconds)
    assert learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 9)).timers == (patient,)
    assert learner.handle("p1", ChosenPage(1, ((FIRST, VALUE),), 9)).timers == (patient,), "the wait starts again"
    assert learner.handle("n9", Expired(CATCH_UP)) == sending("p1", AskChosen(2)) + WAIT, "the next page is lost"


def test_values_of_later_slots_are_bounded_and_requested_again_later() -> None:
    learner = new_learner()
    large = b"x" * 1024 * 1024
    for slot in range(1, 30):
        learner.handle("p1", Decided(FIRST, slot, large))
    messages = learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 30)).send_local
    assert len(messages) == 9, "the page's, and as many as were kept"
    assert learner.next_slot == 9
    assert learner.handle("p1", Decided(FIRST, 9, large)).send_local == (Chosen(9, FIRST, large),)


def test_own_proposals_are_always_kept() -> None:
    learner = new_learner()
    large = b"x" * 1024 * 1024
    for slot in range(30):
        learner.handle("n9", Proposed(slot, FIRST, large))
    for acceptor in ("a1", "a2"):
        learner.handle(acceptor, Accepted(FIRST, 0, 29))
    assert learner.next_slot == 30


def test_own_proposals_of_many_terms_use_no_more_memory_than_one_window() -> None:
    learner = new_learner()
    large = b"x" * 1024 * 1024
    for round_number in range(1, 20):
        for slot in range(4):
            learner.handle("n9", Proposed(slot, Ballot(round_number, "n9"), large))
    for slot in range(4, 9):
        learner.handle("p1", Decided(FIRST, slot, large))
    for acceptor in ("a1", "a2"):
        learner.handle(acceptor, Accepted(Ballot(19, "n9"), 0, 3))
    assert learner.next_slot == 8, "four own values, and as many others as still fit"


def test_acceptors_that_have_more_than_one_page_of_votes_are_asked_for_the_rest_immediately() -> None:
    learner = new_learner()
    learner.handle("p1", LEADER_KNOWS_FIVE)
    learner.handle("n9", Expired(CATCH_UP))  # p1 does not answer.
    page = VotesPage((Vote(0, FIRST, VALUE), Vote(1, FIRST, VALUE)))
    assert learner.handle("a1", page) == NOTHING
    effects = learner.handle("a2", page)
    assert [message.slot for message in effects.send_local if isinstance(message, Chosen)] == [0, 1]
    assert effects.send == (Send(ACCEPTORS, AskVotes(2, 4)),)
    assert learner.handle("a3", page) == NOTHING, "it brings nothing new"


def test_a_learner_that_catches_up_from_votes_requests_no_more() -> None:
    learner = new_learner()
    page = VotesPage((Vote(0, FIRST, VALUE),))
    learner.handle("a1", page)
    assert learner.handle("a2", page) == sending_local(Chosen(0, FIRST, VALUE))


def test_a_slot_missing_after_the_last_page_waits_only_the_normal_time() -> None:
    learner = new_learner()
    learner.handle("p1", ChosenPage(0, ((FIRST, VALUE),), 2))
    learner.handle("p1", ChosenPage(1, ((FIRST, VALUE),), 2))
    assert learner.handle("p1", LEADER_KNOWS_FIVE) == WAIT


def test_a_page_that_brings_nothing_causes_no_request_and_delays_none() -> None:
    assert new_learner().handle("n8", ChosenPage(3, ((FIRST, VALUE),), 9)) == WAIT


def test_a_node_that_is_not_ahead_is_not_asked() -> None:
    learner = new_learner()
    learner.handle("p1", Heartbeat(FIRST, 0))
    learner.handle("p2", LEADER_KNOWS_FIVE)
    asked = [send.target for _ in range(2) for send in learner.handle("n9", Expired(CATCH_UP)).send]
    assert asked == ["p2", ACCEPTORS]


def test_learned_values_use_no_memory() -> None:
    learner = CatchingUpLearner(LOG, context("n9", settings=Settings(window_bytes=2 * len(VALUE))), empty_store("n9"))
    learner.handle("n8", ChosenPage(0, ((FIRST, VALUE),) * 200, 200))
    for slot in range(200, 210):
        learner.handle("p1", Decided(FIRST, slot, VALUE))
    assert learner.next_slot == 210
    for slot in (211, 212, 213, 210):
        learner.handle("p1", Decided(FIRST, slot, VALUE))
    assert learner.next_slot == 213, "two values and the next one"


def test_many_missing_slots_are_requested_from_acceptors_in_bounded_ranges() -> None:
    learner = new_learner()
    learner.handle("a1", Accepted(FIRST, 0, 10**9))
    learner.handle("a2", Accepted(FIRST, 0, 10**9))
    (send,) = learner.handle("n9", Expired(CATCH_UP)).send
    assert send == Send(ACCEPTORS, AskVotes(0, 4096))


def test_only_a_few_nodes_ahead_are_remembered() -> None:
    learner = new_learner()
    for number in range(20):
        learner.handle(f"p{number}", Heartbeat(Ballot(1, f"p{number}"), 5))
    asked = [learner.handle("n9", Expired(CATCH_UP)).send[0].target for _ in range(9)]
    assert asked == [f"p{number}" for number in range(19, 11, -1)] + [ACCEPTORS]


def test_the_slots_of_a_page_are_delivered_even_if_more_are_requested() -> None:
    learner = new_learner()
    effects = learner.handle("p2", ChosenPage(0, ((FIRST, VALUE), (FIRST, VALUE)), 9))
    assert effects.send_local == (Chosen(0, FIRST, VALUE), Chosen(1, FIRST, VALUE))
    assert effects.send == (Send("p2", AskChosen(2)),)


def test_the_sender_of_a_page_is_asked_again_while_it_knows_more() -> None:
    learner = new_learner()
    learner.handle("p2", ChosenPage(0, ((FIRST, VALUE),), 9))
    assert learner.handle("n9", Expired(CATCH_UP)) == sending("p2", AskChosen(1)) + WAIT


def test_a_page_is_limited_by_its_size() -> None:
    store_reader = empty_store("n9")
    store_reader.write(
        [Learned(LOG, slot, FIRST, b"v" * SETTINGS.page_bytes, slot + 1, 0, ()) for slot in range(3)], sync=True
    )
    (page,) = CatchingUpLearner(LOG, context("n9"), store_reader).handle("n8", AskChosen(0)).send
    assert isinstance(page.message, ChosenPage)
    assert len(page.message.values) == 1


# ---- truncated slots -------------------------------------------------------------------------------------------------


def test_a_page_names_the_truncated_slots() -> None:
    store_reader = empty_store("n1")
    store_reader.write([Learned(LOG, slot, FIRST, VALUE, 1, int(slot == 2), ()) for slot in range(6)], sync=True)
    store_reader.write([Truncated(LOG, 4)], sync=True)
    learner = CatchingUpLearner(LOG, context("n1"), store_reader)
    assert learner.handle("n2", AskChosen(1)) == sending(
        "n2", ChosenPage(1, ((FIRST, VALUE),) * 3, 6, ((1, 2), (3, 4)))
    )


def test_a_learner_that_misses_truncated_slots_stops_before_them() -> None:
    learner = new_learner()
    effects = learner.handle("n8", ChosenPage(0, ((FIRST, VALUE),) * 2, 9, ((1, 4),)))
    assert (effects.persist, effects.send_local) == ((), (Chosen(0, FIRST, VALUE), SlotsSkipped(4)))
    assert learner.next_slot == 1, "the next incarnation goes on from there"
    assert learner.known_end == 9
    assert effects.send or effects.timers, "until then it asks for the truncated slots again"


def test_truncated_slots_that_are_already_learned_leave_no_gap() -> None:
    learner = new_learner()
    learner.handle("n8", ChosenPage(0, ((FIRST, VALUE),) * 4, 9))
    assert learner.handle("n8", ChosenPage(1, ((FIRST, VALUE),) * 2, 9, ((1, 3),))).send_local == (
        Chosen(4, FIRST, VALUE),
    )


def test_truncated_slots_in_a_page_that_begins_too_late_are_ignored() -> None:
    assert new_learner().handle("n8", ChosenPage(5, ((FIRST, VALUE),), 9, ((6, 8),))).send_local == ()


def test_a_learner_without_state_skips_truncated_slots() -> None:
    learner = CatchingUpLearner(LOG, context("n9"), empty_store("n9"), skips_truncated=True)
    learner.handle("p1", Decided(FIRST, 1, VALUE))
    learner.handle("p1", Decided(FIRST, 4, VALUE))
    page = numbered_page(0, (VALUE,), 9, ((0, 2), (3, 4)))
    effects = learner.handle("n8", page)
    assert effects.persist == (Truncated(LOG, 4),)
    numbered = Chosen(2, FIRST, VALUE, numbering=page.numberings[0])
    horizon = page.horizon
    assert effects.send_local == (Trimmed(horizon), SlotsSkipped(2, horizon), numbered, SlotsSkipped(4, horizon))
    assert learner.next_slot == 4, "only a page says which revisions slot 4 has"


def test_a_learner_that_gets_no_numbering_offers_the_value_once_it_knows_that_it_is_chosen() -> None:
    learner = CatchingUpLearner(LOG, context("n9"), empty_store("n9"), skips_truncated=True)

    def offers():
        sends = [send for _ in range(4) for send in learner.handle("n9", Expired(CATCH_UP)).send]
        return {send for send in sends if isinstance(send.message, ChosenPage)}

    learner.handle("p1", LEADER_KNOWS_FIVE)
    for acceptor in ("a1", "a2"):
        assert not offers()
        assert not learner.handle(acceptor, VotesPage((Vote(0, FIRST, VALUE),))).send_local
    page = ChosenPage(0, ((FIRST, VALUE),), 1)
    assert offers() == {Send(LEARNERS, page)}
    assert new_learner("n8").handle("n9", page).send_local == chosen_slots(0, 1)


@pytest.mark.parametrize(
    ("is_without_state", "reporter", "ends"), [(True, "p1", [3, 6]), (True, "p2", []), (False, "p1", [])]
)
def test_a_long_copy_without_state_is_truncated_as_far_as_its_source(
    is_without_state: bool, reporter: str, ends: list[int]
) -> None:
    learner = CatchingUpLearner(LOG, context("n9"), empty_store("n9"), skips_truncated=is_without_state)
    learner.handle(reporter, SnapshotSaved(20, 0, log_start=8))
    values = (bytes(3_000_000),)
    effects = sum((learner.handle("p1", numbered_page(slot, values, 30)) for slot in range(12)), NOTHING)
    assert list(effects.persist) == [Truncated(LOG, end) for end in ends]
    assert [each.end_slot for each in effects.send_local if isinstance(each, SlotsSkipped)] == ends


def pauses_in_catch_up(learner: CatchingUpLearner) -> list[bool]:
    """Let a learner fetch six pages of 0.6 MB from a busy node, and return whether it pauses after each."""
    first = learner.next_slot
    values = ((FIRST, bytes(60_000)),) * 10
    pages = [ChosenPage(first + 10 * number, values, first + 55 + number) for number in range(6)]
    return [NEXT_PAGE in [timer.name for timer in learner.handle("p1", page).timers] for page in pages]


def test_each_catch_up_stops_pausing_once_it_is_long() -> None:
    learner = new_learner()
    for _ in range(2):
        assert pauses_in_catch_up(learner) == [False, True, True, False, False, False]


def test_a_pause_above_the_default_throttles_a_long_catch_up_too() -> None:
    learner = CatchingUpLearner(LOG, context("n9", settings=Settings(page_pause_seconds=0.2)), empty_store("n9"))
    assert pauses_in_catch_up(learner) == [False, True, True, True, True, False]
