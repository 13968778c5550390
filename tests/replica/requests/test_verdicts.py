"""A final answer needs proof, and a node proposes no copy whose earlier outcome it cannot see."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.command_checks import outline_of
from redpaxos.protocol.messages.local import Deposed, Withdrawn
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.slots.placeholders import DROPPED, trimmed_value
from redpaxos.protocol.values import ERASED, Append, Command, Part, Trim
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, GREEN, RED
from tests.replica.requests.command_handlers import Proposer, submit

TRIMMED_BLUE = (Command(BLUE.id, trimmed_value(BLUE.value)), Trim(2, 1))
TRIMMED_GREEN = (Command("", DROPPED), Trim(2, 1))
EARLY = Append("early", (b"1",), if_last_revision=5)
ANONYMOUS = [GREEN, Append("", (b"1", b"2"), True), Append("", (b"1",), parts=(Part("ann", 1, 0),))]
REFUSED = [EARLY, replace(EARLY, id=""), Append("early", (b"1", b"2"), True, parts=(Part("a", 1), Part("b", 1, 2)))]


@pytest.mark.parametrize("command", [*ANONYMOUS, replace(EARLY, id="")])
@pytest.mark.parametrize("ballot", [FIRST, COMPETING_BALLOT], ids=["recovered", "copied"])
def test_an_equal_request_without_an_id_proves_nothing(command, ballot):
    node = Proposer()
    node.publish(command)
    node.lead(recovered_count=1)
    node.execute(command, ballot=ballot)
    assert (node.answers(), node.proposed) == (["unknown"], [])


@pytest.mark.parametrize(("command", "answer"), [*((each, 1) for each in ANONYMOUS), (REFUSED[1], "conflict")])
@pytest.mark.parametrize("ballot", [FIRST, COMPETING_BALLOT], ids=["own", "successor's"])
def test_only_a_leaders_own_slot_answers_a_request_without_an_id(command, answer, ballot):
    node = Proposer()
    node.lead()
    node.publish(command)
    node.execute(command, ballot=ballot)
    assert node.answers() == [answer if ballot == FIRST else "unknown"]


def test_a_slot_of_a_past_term_does_not_answer_a_later_request():
    node = Proposer()
    node.lead()
    node.receive(Deposed(COMPETING_BALLOT))
    node.publish(GREEN)
    node.execute(GREEN, ballot=FIRST)
    assert node.answers() == ["unknown"]


@pytest.mark.parametrize(
    ("other", "ballot", "answer"), [(RED, FIRST, 1), (GREEN, FIRST, "unknown"), (RED, COMPETING_BALLOT, "unknown")]
)
def test_a_deposed_leader_recognizes_its_entry_unless_it_has_proposed_an_equal_one(other, ballot, answer):
    node = Proposer()
    node.lead()
    node.publish(GREEN)
    node.publish(other, "other")
    node.receive(Deposed(COMPETING_BALLOT))
    node.execute(GREEN, ballot=ballot)
    assert node.answers() == [answer]


def test_a_withdrawn_request_does_not_get_the_entry_of_an_equal_one_in_flight():
    node = Proposer()
    node.lead()
    node.publish(GREEN)
    node.publish(later := replace(GREEN), "later")
    node.time_out()
    node.receive(Withdrawn((later,)))
    node.execute(GREEN, ballot=FIRST)
    assert (node.answers(), node.answers("reply:later")) == ([1], ["unknown"])


def test_a_request_without_an_id_is_never_told_that_its_id_is_erased():
    node = Proposer()
    node.lead()
    node.publish(erased := Command("", ERASED))
    node.execute(erased, ballot=FIRST)
    assert node.answers() == ["unknown"]


@pytest.mark.parametrize("end", [Proposer.lead, Proposer.time_out])
def test_dropped_values_are_not_compared_with_a_trimmed_entry(end):
    node = Proposer(waiting_bytes=200)
    node.publish(BLUE)
    node.execute(*TRIMMED_BLUE)
    end(node)
    assert node.answers() == ["unknown"]


@pytest.mark.parametrize("actions", [TRIMMED_BLUE, (BLUE,)], ids=["trimmed", "whole"])
@pytest.mark.parametrize("leads", [False, True])
def test_a_retry_without_a_reply_is_answered_on_chosen(actions, leads):
    node = Proposer()
    if leads:
        node.lead(recovered_count=1)
    node.publish(BLUE, reply="")
    node.execute(*actions)
    node.time_out()
    assert [(name, text["value"], text["repeated"]) for name, text in node.announced] == [("chosen", "blue", True)]


def purged(append):
    return outline_of(append), Trim(1, 1)


@pytest.mark.parametrize("append", REFUSED)
def test_only_the_copy_of_an_append_that_a_trimmed_slot_has_refused_is_not_proposed(append):
    node = Proposer()
    node.publish(append)
    node.publish(append, "again")
    node.publish(RED, "other")
    node.execute(*purged(append))
    node.lead()
    assert (node.answers(), node.answers("reply:again"), node.proposed) == (["unknown"], ["unknown"], [RED])


@pytest.mark.parametrize(
    ("actions", "may_be_retry"),
    [(TRIMMED_BLUE, True), ((BLUE,), False), ((replace(BLUE, value=b'"%b"' % (b"x" * 2**20)),), True)],
    ids=["trimmed", "short", "long"],
)
def test_a_proposal_that_is_too_long_is_no_retry_of_a_short_entry(actions, may_be_retry):
    node = Proposer()
    assert not node.handler.may_be_long_retry(BLUE.id)
    node.execute(*actions)
    assert node.handler.may_be_long_retry(BLUE.id) == may_be_retry
    node.handler.reported_ends.append(100)  # The id may have expired in a slot that this node lacks.
    assert node.handler.may_be_long_retry(BLUE.id)


def test_a_copy_that_arrives_after_its_trimmed_refusal_is_not_proposed_but_a_retry_is():
    node = Proposer()
    node.execute(*purged(EARLY))
    node.lead()
    node.publish(EARLY)
    assert (node.answers(), node.proposed) == (["unknown"], [])
    node.publish(EARLY)
    assert node.proposed == [EARLY]


def test_a_follower_is_silent_about_what_trimmed_slots_have_decided():
    node = Proposer("p2")
    for command in (BLUE, *REFUSED):
        node.publish(command)
    for actions in (TRIMMED_BLUE, *map(purged, REFUSED)):
        node.execute(*actions)
    node.time_out()
    assert (node.announced, node.handler.backlog_count, node.handler.waiting_count) == ([], 0, 0)


def test_a_new_leader_does_not_propose_a_duplicate_whose_refusal_it_recovers():
    node = Proposer()
    node.lead(recovered_count=1)
    node.publish(first := replace(EARLY, if_last_revision=7), "first")
    node.publish(EARLY)
    node.execute(EARLY, ballot=FIRST)
    node.execute(first, ballot=FIRST)
    assert (node.answers(), node.proposed) == (["conflict"], [first])


@pytest.mark.parametrize("command", ANONYMOUS)
def test_a_trimmed_entry_without_an_id_drops_only_the_copies_that_it_may_be(command):
    node = Proposer("p2")
    for each in ANONYMOUS * 2:
        node.publish(each)
    node.execute(outline_of(command), Trim(2, 1))
    node.publish(command)
    node.execute(outline_of(command), Trim(node.replica.next_revision + (command != ANONYMOUS[2]), 1))
    node.lead()
    assert node.proposed == [each for each in ANONYMOUS * 2 if each != command]


@pytest.mark.parametrize(("append", "end"), [(ANONYMOUS[2], 2), (REFUSED[1], 1)], ids=["committed", "refused"])
def test_a_conditional_copy_without_an_id_that_arrives_after_its_trimmed_slot_is_not_proposed(append, end):
    node = Proposer()
    node.execute(outline_of(append), Trim(end, 1))
    node.lead()
    node.publish(append)
    assert (node.answers(), node.proposed) == (["unknown"], [])


def test_an_early_refusal_does_not_drop_other_values_with_its_id():
    node = Proposer("p2")
    node.execute(EARLY)
    node.publish(other := replace(EARLY, values=(b"2",)))
    node.publish(EARLY)
    node.lead()
    assert node.proposed == [other]


def test_a_trimmed_entry_also_stops_the_copies_that_wait_for_the_start():
    node = Proposer()
    node.handler.expects_delayed_proposals = True
    node.execute(*TRIMMED_GREEN)
    node.lead()
    node.publish(GREEN)
    node.handler.expects_delayed_proposals = False
    node.publish(GREEN, "new")
    assert (node.answers(), node.proposed) == (["unknown"], [GREEN])


def test_a_leader_that_learns_its_own_slot_trimmed_matches_no_later_slot():
    node = Proposer()
    node.lead()
    node.publish(GREEN, "first")
    node.publish(GREEN, "second")
    node.execute(*TRIMMED_GREEN, ballot=FIRST)
    node.publish(GREEN)
    node.execute(GREEN, ballot=FIRST)
    assert node.answers() == ["unknown"]


def test_a_committed_copy_is_not_proposed_after_its_id_has_expired():
    node = Proposer("p2")
    node.publish(BLUE)
    node.execute(*TRIMMED_BLUE)
    node.execute(Trim(2, 2))
    node.lead()
    assert (node.answers(), node.proposed) == (["unknown"], [])


def test_an_entry_without_a_digest_does_not_show_that_a_retry_differs():
    node = Proposer()
    node.execute(Command(BLUE.id, DROPPED), Trim(2, 1))
    node.publish(BLUE)
    node.receive(submit(BLUE), "client")
    assert (node.answers(), node.outcomes) == (["unknown"], [OutcomeKind.UNKNOWN])


def test_a_client_does_not_get_a_trimmed_entry_that_was_compared_with_another_clients_value():
    node = Proposer()
    node.receive(submit(Command(BLUE.id, b"2")), "other")
    node.receive(submit(BLUE), "client")
    node.execute(*TRIMMED_BLUE)
    node.receive(submit(BLUE, attempt=2), "client")
    assert node.outcomes == [OutcomeKind.UNKNOWN, OutcomeKind.UNKNOWN, OutcomeKind.DONE]
