"""Mutants that lose or double a proposal without an id in a planned handover."""

from tests.verification.mutations.mutant import Mutant

_COPIES = "tests/replica/requests/test_anonymous_copies.py"
_BOOKMARKS = "tests/replica/requests/test_bookmarks.py"
_HANDOVER = "a planned handover neither loses nor doubles a proposal"

MUTANTS = (
    Mutant(
        "a successor ignores the last decision of the leader that hands over",
        "AnonymousCopies._last_decided",
        "self.is_last_trimmed",
        "False",
        _HANDOVER,
        f"{_COPIES}::test_copies_up_to_the_leaders_last_trimmed_decision_are_not_proposed",
    ),
    Mutant(
        "a successor drops all doubtful copies after a planned handover",
        "AnonymousCopies._last_decided",
        "self.leader_checksum is None",
        "True",
        _HANDOVER,
        f"{_COPIES}::test_copies_that_are_newer_than_the_trimmed_commands_are_proposed",
    ),
    Mutant(
        "a successor trusts the order of its copies although values repeat",
        "AnonymousCopies._last_decided",
        "self.has_leader_drained",
        "False",
        _HANDOVER,
        f"{_COPIES}::test_one_repeated_value_doubles_no_copy_that_the_leader_has_committed",
    ),
    Mutant(
        "a leader hands over proposals that its successor may lack",
        "LeadershipTransfer._awaits_copies",
        "self._copies.is_draining(phase.awaited_number)",
        "False",
        _HANDOVER,
        "tests/paxos/election/test_leadership_transfer.py"
        "::test_the_leader_first_commits_what_was_waiting_when_the_transferee_became_ready",
    ),
    Mutant(
        "a leader has no time for its bookmark if the successor is ready late",
        "LeadershipTransfer._awaits_copies",
        "max(phase.ticks_left, self._take_over_ticks // 2)",
        "phase.ticks_left",
        _HANDOVER,
        "tests/paxos/election/test_leadership_transfer.py"
        "::test_the_leader_waits_for_its_bookmark_even_if_the_transferee_becomes_ready_in_the_last_tick",
    ),
    Mutant(
        "a successor keeps the early decisions of its outage",
        "CommandHandler._adopt_leftovers",
        "self._early_decisions.forget_anonymous()",
        "None",
        _HANDOVER,
        f"{_BOOKMARKS}::test_decisions_of_missed_proposals_cost_the_successor_no_equal_one",
    ),
    Mutant(
        "a successor trusts a report although it has missed a proposal since the bookmark",
        "Bookmarks.note_report",
        "leftovers.checksum == self._checksum(leftovers.count)",
        "True",
        _HANDOVER,
        f"{_BOOKMARKS}::test_a_successor_with_another_list_does_not_revive_a_refused_append",
    ),
    Mutant(
        "a successor trusts a report that is older than its log",
        "Bookmarks.note_report",
        "leftovers.next_slot < next_slot",
        "False",
        _HANDOVER,
        f"{_BOOKMARKS}::test_a_report_that_is_older_than_the_log_doubles_nothing",
    ),
)
