"""Mutants for a proposer that is rejected, deposed, or asked to withdraw a request."""

from tests.verification.mutations.mutant import Mutant

UNIT = "tests/paxos/consensus/test_proposer.py::"
DECREE = "tests/paxos/consensus/test_proposer_decree.py::"
WINDOW = "tests/paxos/consensus/test_proposer_window.py::"
CLOCK = "tests/replica/execution/test_log_clock.py::"
SCRIPT = "tests/verification/transcripts/test_transcripts.py::test_the_real_roles_pass_the_script["

MUTANTS = (
    Mutant(
        "a proposer heeds a refusal of an earlier ballot",
        "Proposer._refused",
        "refusal.ballot != self.phase.ballot: return NOTHING "
        "if acceptor not in self._quorum.members or not self._is_beaten_by(refusal.promised)",
        "acceptor not in self._quorum.members or refusal.promised < refusal.ballot",
        "PMS 2.4: progress",
        SCRIPT + "an_old_refusal_is_ignored]",
        "no such message is under way",
    ),
    Mutant(
        "a proposer calls not done what it has proposed",
        "DecreeProposer._withdraw",
        "self.queue.withdraw(set(request.commands))",
        "request.commands",
        "not done is said only of what was never proposed",
        SCRIPT + "a_ghost_is_never_called_not_done]",
        "answered to c1",
    ),
    Mutant(
        "a proposer takes back a command that is in flight as well",
        "DecreeProposals.withdraw",
        "command not in self._proposed",
        "True",
        "not done is said only of what was never proposed",
        DECREE + "test_a_proposed_command_is_not_withdrawn_although_it_was_asked_for_twice",
    ),
    Mutant(
        "a deposed leader keeps the work that it is handed",
        "LogProposer._take",
        "isinstance(self.phase, Idle)",
        "False",
        "a command is proposed once",
        UNIT + "test_work_for_a_proposer_that_has_just_stepped_down_is_given_back",
    ),
    Mutant(
        "a question is answered by promises older than itself",
        "DecreeProposer._find_decision",
        "isinstance(self.phase, Preparing)",
        "False",
        "linearizability: undecided is true when it is said",
        DECREE + "test_a_query_is_never_answered_by_promises_older_than_itself",
    ),
    Mutant(
        "a proposer never sends again",
        "Proposer._resend",
        "match self.phase:",
        "match Idle():",
        "progress: a lost message is sent again",
        WINDOW + "test_an_accept_that_was_not_chosen_in_time_is_sent_again_unchanged",
    ),
    Mutant(
        "a leader does not heed that it lost",
        "LogProposer._chosen",
        "chosen.ballot > phase.ballot",
        "False",
        "PMS 3: a leader that learns of a higher ballot stops",
        UNIT + "test_a_leader_that_learns_of_a_higher_ballot_stops",
    ),
    Mutant(
        "a leader overlooks that another value was chosen where it leads",
        "LogProposer._chosen",
        "if is_other_value",
        "if False",
        "a broken invariant stops the node",
        UNIT + "test_a_chosen_value_that_this_leader_did_not_propose_stops_the_node",
    ),
    Mutant(
        "a decree's proposer forgets what it proposed when it is refused",
        "DecreeProposals.step_down",
        "self._replace((*again, *self.actions))",
        "pass",
        "progress: whoever waits is answered",
        DECREE + "test_a_value_refused_in_phase_two_is_proposed_again_after_the_backoff",
    ),
    Mutant(
        "a proposer takes its own clock for the log's",
        "LogProposer.advance_clock",
        "self.clock += max(0, now - self._advanced_at)",
        "self.clock = now",
        "Ongaro 6.3: no node's date ends a session",
        CLOCK + "test_the_clock_advances_by_the_time_that_the_node_has_led",
    ),
    Mutant(
        "a leader stamps with a clock that runs backwards",
        "LogProposer.handle",
        "max(self.clock, message.clock)",
        "self.clock",
        "Ongaro 6.3: the log's clock never runs backwards",
        CLOCK + "test_the_clock_continues_from_the_last_executed_timestamp",
    ),
    Mutant(
        "a proposer that is refused tries again at once",
        "DecreeProposer._lost_to",
        "self._is_backing_off = True",
        "pass",
        "PMS 2.4: progress",
        DECREE + "test_more_work_does_not_cut_a_backoff_short",
    ),
)
