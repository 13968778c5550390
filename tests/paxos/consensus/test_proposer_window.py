"""Phase 2: batches, the window of slots in flight, and what is sent again."""

import pytest

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.consensus.proposer import RETRY
from redpaxos.paxos.consensus.proposer_phases import Leading
from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.effects import ACCEPTORS, NOTHING, Effects, Send, StartTimer, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import (
    Chosen,
    Expired,
    NothingInFlight,
    PauseProposing,
    Piggyback,
    Propose,
    Proposed,
    ResumeProposing,
    StartCampaign,
    StepDown,
)
from redpaxos.protocol.messages.wire import Accept, Promise, Vote
from redpaxos.protocol.slots.batch import action_size, decode_batch
from redpaxos.protocol.values import Action, Command, DigestRequest, Operations
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, SETTINGS, batch, context, empty_store
from tests.paxos.consensus.proposers import leading

RETRYING = StartTimer(RETRY, SETTINGS.retry_seconds)


def proposed(effects: Effects) -> list[tuple[int, tuple[Action, ...]]]:
    """Return the actions that are proposed for each slot."""
    accepts = [send.message for send in effects.send if isinstance(send.message, Accept)]
    return [(accept.slot, decode_batch(accept.value).actions) for accept in accepts]


def commands(count: int, size_bytes: int = 10) -> tuple[Command, ...]:
    """Return commands of one size."""
    return tuple(Command(f"{number:04}", b"1" * size_bytes) for number in range(count))


def test_all_waiting_commands_are_proposed_together_at_the_end_of_the_cycle() -> None:
    proposer = leading()
    assert proposer.handle("p1", Propose((BLUE,))) == NOTHING
    proposer.handle("p1", Propose((RED, GREEN)))
    value = batch(BLUE, RED, GREEN)
    sends, messages = (Send(ACCEPTORS, Accept(FIRST, 0, value, 0)),), (Proposed(0, FIRST, value),)
    assert proposer.flush() == Effects(send=sends, send_local=messages), (
        "this node's learner gets the value only from here"
    )
    assert proposer.flush() == NOTHING


def test_a_batch_closes_at_its_size_and_the_next_slot_takes_the_rest() -> None:
    proposer = leading(batch_bytes=50)
    proposer.handle("p1", Propose(commands(3)))
    assert [len(batched) for _, batched in proposed(proposer.flush())] == [2, 1]


@pytest.mark.parametrize("value", [b"", b"null", b"0", b"false", b'""', b"x" * 1_000_000])
def test_any_bytes_are_a_command_and_one_larger_than_a_batch_is_a_batch(value: bytes) -> None:
    proposer = leading()
    proposer.handle("p1", Propose((Command("any", value), BLUE)))
    assert proposed(proposer.flush())[0][1][0] == Command("any", value)


def test_at_most_a_window_of_slots_is_in_flight() -> None:
    proposer = leading(window_slots=2, batch_bytes=1)
    proposer.handle("p1", Propose(commands(4)))
    assert [slot for slot, _ in proposed(proposer.flush())] == [0, 1]
    assert proposer.flush() == NOTHING
    proposer.handle("p1", Chosen(0, FIRST, batch(commands(1)[0])))
    assert [slot for slot, _ in proposed(proposer.flush())] == [2]


def test_at_most_a_window_of_bytes_is_in_flight() -> None:
    proposer = leading(window_bytes=1, batch_bytes=1)
    proposer.handle("p1", Propose(commands(2)))
    assert [slot for slot, _ in proposed(proposer.flush())] == [0]
    proposer.handle("p1", Chosen(0, FIRST, batch(commands(1)[0])))
    assert [slot for slot, _ in proposed(proposer.flush())] == [1]


def test_an_accept_says_up_to_where_slots_are_chosen() -> None:
    proposer = leading()
    proposer.handle("p1", Propose((BLUE,)))
    proposer.flush()
    proposer.handle("p1", Chosen(0, FIRST, batch(BLUE)))
    proposer.handle("p1", Propose((RED,)))
    assert proposer.flush().send == (Send(ACCEPTORS, Accept(FIRST, 1, batch(RED), 1)),)


def test_an_accept_that_was_not_chosen_in_time_is_sent_again_unchanged() -> None:
    proposer = leading()
    proposer.handle("p1", Propose((BLUE,)))
    first = proposer.flush()
    assert proposer.handle("p1", Expired(RETRY)) == Effects(timers=(RETRYING,))
    assert proposer.handle("p1", Expired(RETRY)) == Effects(send=first.send, timers=(RETRYING,))


def test_what_was_proposed_just_now_is_not_sent_again_yet() -> None:
    proposer = leading()
    proposer.handle("p1", Expired(RETRY))
    proposer.handle("p1", Propose((BLUE,)))
    assert proposer.flush().timers == (RETRYING,)
    proposer.handle("p1", Propose((RED,)))
    assert proposer.flush().timers == ()
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == [0]
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == [0, 1]


def test_what_a_new_leader_found_is_sent_again_after_one_retry_time() -> None:
    found = Vote(0, Ballot(1, "p0"), batch(BLUE))
    assert proposed(leading(found).handle("p1", Expired(RETRY))) == [(0, (BLUE,))]


def test_nothing_is_sent_again_once_it_is_chosen_and_the_timer_stops() -> None:
    proposer = leading()
    proposer.handle("p1", Propose((BLUE,)))
    proposer.flush()
    proposer.handle("p1", Chosen(0, FIRST, batch(BLUE)))
    assert proposer.handle("p1", Expired(RETRY)) == Effects()


def test_only_some_slots_are_sent_again_at_a_time_the_lowest_first() -> None:
    proposer = leading(batch_bytes=1)
    proposer.handle("p1", Propose(commands(40)))
    proposer.flush()
    proposer.handle("p1", Expired(RETRY))
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == list(range(16))


def resent(proposer: LogProposer, *chosen: int) -> list[int]:
    """Return the slots that are sent again at the end of a cycle in which these slots were learned."""
    assert isinstance(proposer.phase, Leading)
    for slot in chosen:
        proposer.handle("p1", Chosen(slot, FIRST, proposer.phase.in_flight[slot]))
    return [slot for slot, _ in proposed(proposer.flush())]


def test_a_lost_window_is_sent_again_part_by_part() -> None:
    proposer = leading(*(Vote(slot, Ballot(1, "p0"), batch(BLUE)) for slot in range(40)))
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == list(range(16))
    assert resent(proposer, *range(15)) == []
    assert resent(proposer, 15) == list(range(16, 32))
    # Some slots of the next part were learned from the first sending.
    assert resent(proposer, *range(16, 35)) == list(range(35, 40))
    assert resent(proposer, *range(35, 40)) == []
    assert proposer.handle("p1", Expired(RETRY)) == Effects()


def test_all_slots_may_be_learned_after_a_part_was_sent_again() -> None:
    proposer = leading(*(Vote(slot, Ballot(1, "p0"), batch(BLUE)) for slot in range(40)))
    proposer.handle("p1", Expired(RETRY))
    assert resent(proposer, *range(40)) == []


def test_while_slots_are_learned_each_retry_sends_only_one_part_again() -> None:
    proposer = leading(*(Vote(slot, Ballot(1, "p0"), batch(BLUE)) for slot in range(60)))
    resent(proposer, 0, 1)
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == list(range(2, 18))
    assert resent(proposer, *range(2, 20)) == []
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == list(range(20, 36))
    assert resent(proposer, *range(20, 36)) == []


def test_a_new_leader_late_in_the_log_sends_all_lost_values_again() -> None:
    proposer = LogProposer(LOG, context(), empty_store())
    for slot in range(5):
        proposer.handle("p1", Chosen(slot, Ballot(0, "p2"), batch()))
    proposer.handle("p1", StartCampaign(ZERO))
    found = tuple(Vote(slot, Ballot(0, "p2"), batch(BLUE)) for slot in range(5, 25))
    for acceptor in ("a1", "a2"):
        proposer.handle(acceptor, Promise(FIRST, 5, END_SLOT, found))
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == list(range(5, 21))
    assert resent(proposer, *range(5, 21)) == [21, 22, 23, 24]


def test_if_only_resent_slots_are_learned_the_rest_is_sent_again_immediately() -> None:
    proposer = leading(*(Vote(slot, Ballot(1, "p0"), batch(BLUE)) for slot in range(60)))
    resent(proposer, 0, 1)
    proposer.handle("p1", Expired(RETRY))
    assert resent(proposer, *range(2, 18)) == []
    assert [slot for slot, _ in proposed(proposer.handle("p1", Expired(RETRY)))] == list(range(18, 34))
    assert resent(proposer, *range(18, 34)) == list(range(34, 50))


def test_a_paused_leader_sends_lost_values_again() -> None:
    proposer = leading(*(Vote(slot, Ballot(1, "p0"), batch(BLUE)) for slot in range(20)))
    proposer.handle("p1", Expired(RETRY))
    proposer.handle("p1", PauseProposing("p2"))
    proposer.handle("p1", Propose((GREEN,)))
    assert resent(proposer, *range(16)) == [16, 17, 18, 19]


def test_slots_that_others_got_chosen_advance_a_campaign() -> None:
    proposer = LogProposer(LOG, context(), empty_store())
    assert proposer.handle("p1", Chosen(0, Ballot(1, "p0"), batch(BLUE))) == NOTHING
    proposer.handle("p1", StartCampaign(ZERO))
    proposer.handle("a1", Promise(FIRST, 0, END_SLOT, (Vote(0, Ballot(1, "p0"), batch(BLUE)),)))
    proposer.handle("a2", Promise(FIRST, 1, END_SLOT, ()))
    assert isinstance(proposer.phase, Leading)
    assert proposer.phase.next_slot == 1


# ---- leadership transfer ---------------------------------------------------------------------------------------------


def test_a_paused_leader_proposes_nothing_and_reports_when_all_is_chosen() -> None:
    proposer = leading(batch_bytes=1)
    proposer.handle("p1", Propose((BLUE, RED)))
    proposer.flush()
    proposer.handle("p1", Propose((GREEN,)))
    assert proposer.handle("p1", PauseProposing("p2")) + proposer.flush() == NOTHING
    assert proposer.handle("p1", Chosen(0, FIRST, batch(BLUE))) == NOTHING
    assert proposer.handle("p1", Chosen(1, FIRST, batch(RED))) == sending_local(NothingInFlight())
    assert proposer.flush() == NOTHING


def test_a_paused_leader_continues_after_a_failed_transfer() -> None:
    proposer = leading()
    proposer.handle("p1", Propose((BLUE,)))
    assert proposer.handle("p1", PauseProposing("p2")) == sending_local(NothingInFlight())
    assert proposer.handle("p1", ResumeProposing()) == NOTHING
    assert proposed(proposer.flush()) == [(0, (BLUE,))]


def test_an_idle_proposer_ignores_a_pause() -> None:
    proposer = LogProposer(LOG, context(), empty_store())
    assert proposer.handle("p1", PauseProposing("p2")) + proposer.handle("p1", ResumeProposing()) == NOTHING


def test_the_queue_tracks_its_size_in_bytes() -> None:
    proposer = leading(batch_bytes=1, window_slots=2)
    sizes = []
    for command in (BLUE, RED, GREEN):
        proposer.handle("p1", Propose((command,)))
        sizes.append(proposer.queue.size_bytes)
    assert sizes == [
        action_size(BLUE),
        action_size(BLUE) + action_size(RED),
        action_size(BLUE) + action_size(RED) + action_size(GREEN),
    ]
    proposer.flush()
    assert proposer.queue.size_bytes == action_size(GREEN)


def test_all_bytes_in_flight_count() -> None:
    proposer = leading(batch_bytes=1, window_bytes=len(batch(BLUE)) + len(batch(RED)))
    proposer.handle("p1", Propose((BLUE, RED, GREEN)))
    assert len(proposed(proposer.flush())) == 2


def test_a_piggybacked_action_waits_for_a_batch_and_goes_out_once() -> None:
    proposer = leading()
    proposer.handle("p1", Piggyback(DigestRequest()))
    assert proposer.flush() == NOTHING
    proposer.handle("p1", Propose((BLUE,)))
    assert proposed(proposer.flush()) == [(0, (BLUE, DigestRequest()))]
    proposer.handle("p1", Propose((RED,)))
    assert proposed(proposer.flush()) == [(1, (RED,))]


def test_a_piggybacked_action_is_dropped_when_the_leader_steps_down() -> None:
    proposer = leading()
    proposer.handle("p1", Piggyback(DigestRequest()))
    proposer.handle("p1", StepDown())
    assert proposer.queue.next_batch() == ()


def test_a_batch_takes_what_fits_to_the_last_byte() -> None:
    proposer = leading(batch_bytes=action_size(BLUE) + action_size(RED))
    proposer.handle("p1", Propose((BLUE, RED, GREEN)))
    assert proposed(proposer.flush()) == [(0, (BLUE, RED)), (1, (GREEN,))]


def test_operations_too_large_for_a_batch_are_split() -> None:
    several = Operations(1, 5, 0, "kv", tuple(b"%d" % number * 10 for number in range(5)))
    huge = Operations(1, 10, 0, "kv", (b"x" * 1000, b"y"))
    proposer = leading(batch_bytes=action_size(several.part(0, 2)))
    proposer.handle("p1", Propose((several, huge)))
    parts = [several.part(0, 2), several.part(2, 4), several.part(4, 5), huge.part(0, 1), huge.part(1, 2)]
    assert proposed(proposer.flush()) == [(slot, (part,)) for slot, part in enumerate(parts)]
    assert proposer.queue.size_bytes == 0
