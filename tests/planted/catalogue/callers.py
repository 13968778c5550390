"""Mistakes between a caller and its client's thread: a claim outlives its caller, or a caller gets what is not its own."""

from tests.planted.planting import Mistake

SCENES = "tests/simulation/test_scenes.py::"

MISTAKES = (
    Mistake(
        "operations are sent to a session that is in doubt",
        "redpaxos/rpc/sessions.py",
        "self._confirm(self._leader)",
        "self._call_first(self._leader, list(self._waiting))",
        "unknown is said only of what may have been executed",
        SCENES + "test_the_first_write_after_a_pause_is_done_although_it_is_sent_twice",
    ),
    Mistake(
        "a turn is kept for a caller that stands still",
        "redpaxos/locks/holding.py",
        "if self.take(self._turn):",
        "if False:",
        "every limit holds without its caller running",
        SCENES + "test_a_turn_that_its_caller_does_not_pick_up_is_taken_back",
    ),
    Mistake(
        "a caller picks up a turn that was taken back",
        "redpaxos/locks/holding.py",
        "if self.take(turn):",
        "if self.take(turn) or True:",
        "never two holders",
        SCENES + "test_a_caller_that_comes_too_late_for_its_turn_does_not_get_the_lock",
    ),
    Mistake(
        "a turn is taken back that its caller has picked up",
        "redpaxos/locks/holding.py",
        "if self.take(self._turn):",
        "if True:",
        "a live client keeps what it holds",
        SCENES + "test_a_turn_that_was_picked_up_is_not_taken_back",
    ),
    Mistake(
        "the process ends before the release of its last exit handler",
        "redpaxos/rpc/thread.py",
        "if self._is_ending:",
        "if False:",
        "giving up reaches the cluster before the process is gone",
        SCENES + "test_a_release_in_the_last_exit_handler_reaches_the_cluster",
    ),
    Mistake(
        "a flow that has released gets the token of its successor",
        "redpaxos/locks/lock.py",
        "if flow in self._last and",
        "if False and",
        "no caller reads a token that was given to another",
        SCENES + "test_a_flow_that_has_released_does_not_get_the_token_of_its_successor",
    ),
    Mistake(
        "a caller that is interrupted leaves its claim behind",
        "redpaxos/locks/holding.py",
        "            self._remove_soon(self._removed, linger_seconds)\n",
        "            if self.claim:\n                self._remove_soon(self._removed, linger_seconds)\n",
        "progress: a lock without a holder can be taken",
        SCENES + "test_a_caller_that_is_interrupted_while_it_waits_leaves_no_claim",
    ),
)
