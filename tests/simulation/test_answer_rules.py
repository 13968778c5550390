"""Each rule for answers rejects a wrong history, and accepts what the manual allows."""

import pytest
from msgspec import Raw
from msgspec.structs import replace

from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.groups import decree_group
from redpaxos.protocol.values import Append, Entry, Part
from redpaxos.simulation.checkers.answers import Answer, AnswerHistory, Proposal, is_settled, wrong_answers

ENTRIES = [Entry(1, 0, ZERO, "", b"1", stream="s", version=1), Entry(2, 1, ZERO, "a", b"2", stream="s", version=2)]
ANONYMOUS = Append("", (b"1",), parts=(Part("s", 1, 0),))
NAMED = Append("a", (b"2",), parts=(Part("s", 1, 1),))
OTHER = replace(NAMED, values=(b"3",))
TRIMMED = "the id was already chosen at revision 2, whose value is trimmed"
ERASED = TRIMMED.replace("trimmed", "erased")
DIFFERENT = TRIMMED.replace("trimmed", "different")
TOO_LARGE = "the value has 9 bytes, at most 8 are allowed"
AHEAD = {"reason": "conflict:", "stream": "s", "last_version": 0}
PAST = AHEAD | {"last_version": 2}
REFUSED = "a refused proposal is committed"


def told(append, **fields):
    return Proposal(append, answers=[Answer(**{"id": append.id} | fields)])


def broken_rules(*proposals, entries=ENTRIES, is_delayed=False, **facts):
    history = AnswerHistory(entries, proposals=list(proposals), **facts)
    return [problem.partition(":")[0] for problem in wrong_answers(history, lambda *_: is_delayed)]


@pytest.mark.parametrize(
    ("proposal", "rule"),
    [
        (told(NAMED, revision=3), "an announced entry does not exist"),
        (told(NAMED, revision=2, value=Raw(b"3"), stream="s", version=2), "an announced entry is not the log's"),
        (told(NAMED, revision=2, id="b"), "an answer has another id"),
        (told(NAMED, revision=2, group=decree_group("d")), "an answer concerns another group"),
        (told(OTHER, revision=2), "an acknowledged value is not at its revision"),
        (replace(told(ANONYMOUS, revision=1), known_count=1), "a new proposal is acknowledged with an older entry"),
        (told(NAMED, reason=DIFFERENT), "a committed proposal is reported as different"),
        (told(NAMED, reason=TRIMMED), "a committed proposal is reported as different"),
        (told(NAMED, reason=ERASED), "an intact entry is reported as erased"),
        (told(ANONYMOUS, reason=ERASED), "a refusal names the entry of another id"),
        (Proposal(replace(NAMED, if_last_revision=0)), "a condition did not hold"),
        (Proposal(replace(NAMED, after="b")), "a condition did not hold"),
        (Proposal(replace(NAMED, parts=ANONYMOUS.parts)), "a condition did not hold"),
        (told(ANONYMOUS, **PAST), REFUSED),
        (replace(told(NAMED, **PAST), copy_count=2), REFUSED),
        (replace(told(NAMED, reason=TOO_LARGE), copy_count=2), REFUSED),
        (replace(told(NAMED, **AHEAD), is_call=True), REFUSED),
    ],
)
def test_a_wrong_answer_breaks_its_rule_even_if_a_copy_is_delayed(proposal, rule):
    assert broken_rules(proposal, is_delayed=True) == [rule]


def test_true_answers_break_no_rule():
    own = told(ANONYMOUS, revision=1), told(NAMED, revision=2), told(NAMED, reason=ERASED)
    others = told(ANONYMOUS, **PAST), told(OTHER, reason=DIFFERENT), told(OTHER, reason=TRIMMED)
    assert broken_rules(*own, *others, erased={2}) == []
    assert broken_rules(told(NAMED, reason=f"unknown: {TOO_LARGE}")) == []


def test_equal_proposals_without_an_id_cannot_share_an_entry():
    rules = broken_rules(told(ANONYMOUS, revision=1), told(ANONYMOUS, revision=1))
    assert rules == ["one entry is acknowledged for two proposals"]


@pytest.mark.parametrize("refusal", [AHEAD, {"reason": TOO_LARGE}])
def test_only_a_delayed_or_resent_copy_escapes_a_refusal_that_depends_on_the_state(refusal):
    proposal = told(NAMED, **refusal)
    assert broken_rules(proposal, has_mixed_limits=True) == [REFUSED]
    assert broken_rules(proposal, has_mixed_limits=True, is_delayed=True) == []
    assert broken_rules(proposal, told(NAMED, **refusal), has_mixed_limits=True) == []


def test_a_proposal_without_a_reply_channel_is_judged_by_its_id():
    assert broken_rules(Proposal(NAMED), broadcasts=[Answer(id="a", **PAST)]) == [REFUSED]
    used = [Answer(id="a", reason=TRIMMED)]
    assert broken_rules(Proposal(NAMED), broadcasts=used) == ["a committed proposal is reported as different"]
    assert broken_rules(Proposal(NAMED), Proposal(OTHER), broadcasts=used) == []


def test_an_id_is_in_the_log_twice_only_after_it_has_expired():
    entries = [*ENTRIES, Entry(3, 2, ZERO, "a", b"4")]
    assert broken_rules(entries=entries) == ["an id is in the log twice"]
    assert broken_rules(entries=entries, first_id_revision=3) == []


def test_a_decree_is_never_decided_for_a_refused_proposal_or_credited_to_another():
    decree = {"entries": [Entry(1, 0, ZERO, "a", b"1")], "group": decree_group("d")}
    assert broken_rules(told(Append("a", (b"1",)), reason=TOO_LARGE), **decree) == [REFUSED]
    loser = Append("b", (b"1",))
    assert broken_rules(told(loser, revision=1, id="a"), **decree) == []
    call = replace(told(loser, revision=1), is_call=True)
    assert broken_rules(call, **decree) == ["an acknowledged value is not at its revision"]


def test_a_publisher_stops_at_an_unknown_outcome_only_if_its_cause_lasts():
    history = AnswerHistory(ENTRIES)
    assert is_settled(history, Answer(reason="unknown:", after="b"))
    assert not is_settled(history, Answer(reason="unknown:", after="a"))
    too_large = Answer(reason=f"unknown: {TOO_LARGE}")
    assert is_settled(replace(history, has_mixed_limits=True), too_large)
    assert not is_settled(history, too_large)
