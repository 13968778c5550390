"""Mutants that lose or double a proposal without an id in a planned handover."""

from tests.verification.mutations.mutant import Mutant

_COPIES = "tests/paxos/requests/test_anonymous_copies.py"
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
        "self._copies.is_waiting_through(phase.awaited_number)",
        "False",
        _HANDOVER,
        "tests/paxos/election/test_leadership_transfer.py"
        "::test_the_leader_first_commits_what_was_waiting_when_the_transferee_became_ready",
    ),
)
