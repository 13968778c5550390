"""Mutants for sessions, their reads and snapshots: duplicate execution, leaked state, or misplaced trust."""

from tests.verification.mutations.mutant import Mutant

EXECUTOR = "tests/replica/execution/test_executor.py::"
READER = "tests/replica/requests/test_queries.py::"
SCRIPT = "tests/verification/transcripts/test_transcripts.py::test_the_real_roles_pass_the_script["

MUTANTS = (
    Mutant(
        "a closed session lives on",
        "Sessions.close",
        "self._sessions.pop(number, None)",
        "self._sessions.get(number)",
        "a client that ended leaves no session behind",
        SCRIPT + "a_client_that_left_writes_nothing]",
        "read by c3: found ['green'], expected ['blue']",
    ),
    Mutant(
        "operations are numbered as nobody can decode",
        "OperationHandler._handle_call",
        "action.end_number > END_SLOT",
        "False",
        "nothing that a client sends stops a node",
        "tests/replica/requests/test_operations.py::test_too_many_operations_are_declined",
    ),
    Mutant(
        "operations of two sessions are joined",
        "_merged",
        "action.session == row[0].session",
        "True",
        "a session is its client's",
        "tests/protocol/test_operation_ranges.py::test_operations_that_are_not_consecutive_stay_apart_and_in_order",
    ),
    Mutant(
        "what is left of a run that is too long for a batch is lost",
        "split_operations",
        "[*pieces, operations.part(begin, len(operations.bodies))]",
        "pieces or [operations.part(begin, len(operations.bodies))]",
        "progress: what was taken is proposed",
        "tests/paxos/consensus/test_proposer_window.py::test_operations_too_large_for_a_batch_are_split",
    ),
    Mutant(
        "results that nobody settles are kept without bound",
        "Executor._execute_new",
        "not session.has_room",
        "False",
        "no client makes a node grow",
        EXECUTOR + "test_an_operation_is_refused_permanently_if_too_many_bytes_are_unsettled",
    ),
    Mutant(
        "a snapshot leaves the sessions out",
        "Executor._pieces",
        "[('', split_into_parts(sessions, sizes)), *machines]",
        "[*machines]",
        "a restored replica goes on as the one that was saved",
        EXECUTOR + "test_a_restored_executor_behaves_like_the_saved_one",
    ),
    Mutant(
        "a session read is answered by a replica that is behind",
        "QueryHandler._read",
        "message.from_slot",
        "0",
        "a session never reads what is older than what it wrote or read",
        READER + "test_a_session_read_waits_for_what_its_client_has_seen_elsewhere",
    ),
    Mutant(
        "a learner that is behind keeps every value that it hears",
        "Learner._note_value",
        "self._tally_bytes + unpacked_size(value) <= self._settings.window_bytes",
        "self._tally_bytes >= 0",
        "memory is bounded by what is in flight",
        "tests/paxos/consensus/test_learner_catch_up.py::test_values_of_later_slots_are_bounded_and_requested_again_later",
    ),
)
