"""Mistakes about what became of a request: done, not done and unknown are confused, at a node or in its client."""

from tests.planted.planting import Mistake

COMMANDS = "tests/unit/requests/test_commands.py::"
AS_JSON = "tests/unit/requests/test_commands_as_json.py::"
DECREE = "tests/unit/requests/test_decrees.py::"
ATTEMPTS = "tests/unit/client/test_request.py::"
CALLS = "tests/unit/client/test_session.py::"

MISTAKES = (
    Mistake(
        "a node calls not done what its proposer has",
        "paxos/requests/commands.py",
        """                if request.is_proposed:
""",
        """                if False:
""",
        "not done is said only of what was never proposed",
        COMMANDS + "test_a_command_that_cannot_be_withdrawn_is_never_called_not_done",
    ),
    Mistake(
        "a leader that lost calls its commands not done",
        "paxos/requests/commands.py",
        'request, OutcomeKind.UNKNOWN, "the leader changed")',
        'request, OutcomeKind.NOT_DONE, "the leader changed")',
        "not done is said only of what was never proposed",
        COMMANDS + "test_a_proposed_command_is_unknown_when_the_leader_is_deposed",
    ),
    Mistake(
        "a node forgets that a former term has proposed a command",
        "paxos/requests/commands.py",
        "request.may_be_chosen or request.is_proposed, False",
        "False, False",
        "not done is said only of what was never proposed",
        AS_JSON + "test_a_command_that_was_proposed_in_a_former_term_is_never_called_not_done",
    ),
    Mistake(
        "a command handler does not recognise what was executed",
        "paxos/requests/commands.py",
        "(command)) is not None:\n            return self._done",
        "(command)) is not None and False:\n            return self._done",
        "a command executed before is done",
        COMMANDS + "test_a_command_executed_before_is_done_and_not_proposed_again",
    ),
    Mistake(
        "a leader takes commands before it has executed what it found",
        "paxos/requests/commands.py",
        " or self._next_slot < self._ready_slot",
        "",
        "a command with an id is executed once",
        COMMANDS + "test_a_leader_proposes_nothing_before_it_has_executed_the_slots_of_former_leaders",
    ),
    Mistake(
        "a command handler takes what was meant for a former incarnation",
        "paxos/requests/commands.py",
        """        if message.incarnation != self._incarnation:
            return NOTHING
""",
        "",
        "an answer names the attempt that it is for",
        COMMANDS + "test_a_request_for_another_incarnation_of_the_node_is_not_answered",
    ),
    Mistake(
        "a command handler takes more than its queue holds",
        "paxos/requests/commands.py",
        """            return self._outcome(command.id, OutcomeKind.NOT_DONE, OVERLOADED, attempts)
""",
        """            pass
""",
        "memory is bounded: overload answers not done",
        COMMANDS + "test_a_command_over_the_limit_of_waiting_bytes_is_not_done",
    ),
    Mistake(
        "who asks again is not answered",
        "paxos/requests/commands.py",
        "known.clients.append(asker)",
        "pass",
        "progress: whoever waits is answered",
        COMMANDS + "test_an_executed_command_is_answered_to_every_client_that_sent_it",
    ),
    Mistake(
        "a follower keeps whatever came on the JSON channel",
        "paxos/requests/commands.py",
        """        self._unproposed.pop(key, None)
""",
        "",
        "memory is bounded by what waits",
        AS_JSON + "test_a_follower_releases_the_memory_of_executed_proposals",
    ),
    Mistake(
        "each decree has a waiting room of its own",
        "paxos/requests/decrees.py",
        "return size <= self._budget.left_bytes and ",
        "return ",
        "memory is bounded: overload answers not done",
        DECREE + "test_all_decrees_of_a_node_share_one_budget_and_answered_requests_release_it",
    ),
    Mistake(
        "undecided answers a question that came too late",
        "paxos/requests/decrees.py",
        "answered, self._being_answered = self._being_answered, []",
        "answered, self._being_answered = [request for request in self.requests if request.command is None], []",
        "linearizability: undecided is true when it is said",
        DECREE + "test_undecided_answers_only_the_queries_from_before_the_search_began",
    ),
    Mistake(
        "a decree's handler takes what was meant for a former incarnation",
        "paxos/requests/decrees.py",
        "if message.incarnation != self._incarnation:",
        "if False:",
        "an answer names the attempt that it is for",
        DECREE + "test_a_request_for_another_incarnation_of_the_node_is_not_answered",
    ),
    Mistake(
        "a decree is not remembered in the drain that decides it",
        "paxos/requests/decrees.py",
        "return self._decided or entry_at",
        "return entry_at",
        "a decree is decided once",
        DECREE + "test_a_request_in_the_deciding_cycle_is_answered_before_the_store_has_the_decision",
    ),
    Mistake(
        "patience answers every decree request with not done",
        "paxos/requests/decrees.py",
        "return self._end(queries, OutcomeKind.NOT_DONE, NO_QUORUM)",
        "return self._end(self.requests, OutcomeKind.NOT_DONE, NO_QUORUM)",
        "not done is said only of what was never proposed",
        DECREE + "test_only_a_proposal_that_was_never_sent_is_called_not_done",
    ),
    Mistake(
        "a client takes one refusal for all",
        "redpaxos/rpc/commands.py",
        "self.open -= set(message.attempts)",
        "self.open.clear()",
        "not done is said only when no attempt is open",
        ATTEMPTS + "test_not_done_is_said_only_when_no_attempt_is_open",
    ),
    Mistake(
        "a client takes the answer to another attempt for its own",
        "redpaxos/rpc/commands.py",
        "if message.kind is not OutcomeKind.DONE and self.open.isdisjoint(message.attempts):",
        "if False:",
        "an answer names the attempt that it is for",
        ATTEMPTS + "test_an_answer_to_none_of_its_attempts_is_ignored",
    ),
    Mistake(
        "a client closes an attempt whose outcome is unknown",
        "redpaxos/rpc/commands.py",
        "if message.kind is not OutcomeKind.UNKNOWN:",
        "if True:",
        "not done is said only when no attempt is open",
        ATTEMPTS + "test_an_unknown_attempt_stays_open_and_a_redirected_one_does_not",
    ),
    Mistake(
        "a client closes an attempt that nobody has answered",
        "redpaxos/rpc/commands.py",
        "            self._doubt(proposer)\n",
        "            self._doubt(proposer)\n            attempts.open.clear()\n",
        "not done is said only when no attempt is open",
        ATTEMPTS + "test_not_done_is_said_only_when_no_attempt_is_open",
    ),
    Mistake(
        "a client never asks again",
        "redpaxos/rpc/commands.py",
        "message, loop.now + patience,",
        "message, math.inf,",
        "progress: a lost message is sent again",
        ATTEMPTS + "test_attempt_numbers_are_unique_and_timeouts_grow_to_a_limit",
    ),
    Mistake(
        "a client that is sent back and forth asks without a pause",
        "redpaxos/rpc/commands.py",
        "pause = min(2 * pause, _LAST_PAUSE_SECONDS) or _FIRST_PAUSE_SECONDS",
        "pause = 0.0",
        "progress: messages do not breed messages",
        ATTEMPTS + "test_a_request_that_is_redirected_again_and_again_pauses_longer",
    ),
    Mistake(
        "a session's client gives up what may have been executed as not done",
        "redpaxos/rpc/sessions.py",
        "        if pending.attempts:\n",
        "        if False:\n",
        "not done is said only when no attempt is open",
        CALLS + "test_an_operation_with_an_open_attempt_ends_as_unknown",
    ),
    Mistake(
        "a session's client repeats in the next session what the ended one may have executed",
        "redpaxos/rpc/sessions.py",
        "len(pending.attempts) == (pending.number in expired) and",
        "pending.number in expired and",
        "Ongaro 6.3: an operation is executed once",
        CALLS + "test_operations_that_an_ended_session_may_have_executed_are_unknown",
    ),
    Mistake(
        "a session's client takes the answer of another session for its own",
        "redpaxos/rpc/sessions.py",
        "elif result.session != self.number:",
        "elif False:",
        "an answer names the attempt that it is for",
        CALLS + "test_an_answer_of_another_session_is_ignored",
    ),
    Mistake(
        "a session's client settles what was not answered",
        "redpaxos/rpc/sessions.py",
        "pending.number, next(iter(self._unanswered))",
        "pending.number, next(reversed(self._unanswered))",
        "Ongaro 6.3: an operation is executed once",
        CALLS + "test_waiting_operations_are_sent_together_with_the_first_unanswered_number",
    ),
)
