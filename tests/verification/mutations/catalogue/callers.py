"""Mutants between a caller and its client's thread: a claim outlives its caller, or goes to another caller."""

from tests.verification.mutations.mutant import Mutant

SCENES = "tests/simulation/test_scenes.py::"
FLOWS = "tests/locks/test_flows.py::"

MUTANTS = (
    Mutant(
        "operations are sent to a session that is in doubt",
        "ClientSession._flush",
        "self._keep_alive.is_in_doubt()",
        "False",
        "unknown is said only of what may have been executed",
        SCENES + "test_the_first_write_after_a_pause_is_done_although_it_is_sent_twice",
    ),
    Mutant(
        "a turn is kept for a caller that stands still",
        "Holding._revoke",
        "self.take(self._handover)",
        "False",
        "every limit holds without its caller running",
        SCENES + "test_a_grant_that_its_caller_does_not_pick_up_is_revoked",
    ),
    Mutant(
        "a caller picks up a turn that was taken back",
        "Holding.acquire",
        "self.take(handover)",
        "self.take(handover) or True",
        "never two holders",
        SCENES + "test_a_caller_that_is_too_late_for_its_grant_does_not_get_the_lock",
    ),
    Mutant(
        "a turn is taken back that its caller has picked up",
        "Holding._revoke",
        "self.take(self._handover)",
        "True",
        "a live client keeps what it holds",
        SCENES + "test_a_grant_that_was_picked_up_is_not_revoked",
    ),
    Mutant(
        "the process ends before the release of its last exit handler",
        "_ExitHandler.__del__",
        "self._is_ending",
        "False",
        "giving up reaches the cluster before the process is gone",
        SCENES + "test_a_release_in_the_last_exit_handler_reaches_the_cluster",
    ),
    Mutant(
        "a flow that has released gets the token of its successor",
        "Lock._holding",
        "flow in self._last",
        "False",
        "no caller reads a token that was given to another",
        SCENES + "test_a_flow_that_has_released_does_not_get_the_token_of_its_successor",
    ),
    Mutant(
        "a caller knows only the last eight flows that it comes from",
        "begin_flow",
        "_still_needed(flows)",
        "flows[:8]",
        "no fixed number decides who holds what",
        FLOWS + "test_a_request_releases_its_own_permit_after_any_number_of_other_locks",
    ),
    Mutant(
        "a later acquisition of an object hides an earlier one that is still held",
        "Lock._acquire_new",
        "flow.keep_for(self._last, caller)",
        "flow.keep_for(self._last)",
        "a holder is known until it releases",
        FLOWS + "test_a_request_keeps_its_first_permit_while_it_takes_and_returns_others",
    ),
    Mutant(
        "a caller that is interrupted leaves its claim behind",
        "Holding._end",
        "self._remove_soon(self._removed, linger_seconds)",
        "if self.claim:\n    self._remove_soon(self._removed, linger_seconds)",
        "progress: a lock without a holder can be taken",
        SCENES + "test_a_caller_that_is_interrupted_while_it_waits_leaves_no_claim",
    ),
)
