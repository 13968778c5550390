"""Mutants for ephemeral keys and locks: a key outlives its session, or a lock has two holders or none."""

from tests.verification.mutations.mutant import Mutant

EPHEMERAL = "tests/machines/kv/test_ephemeral_keys.py::"
OPERATIONS = "tests/replica/requests/test_operations.py::"
LEASES = "tests/replica/execution/test_session_leases.py::"

MUTANTS = (
    Mutant(
        "an ephemeral key outlives its session",
        "KeyValue.end_session",
        "self._session_keys.end(session)",
        "Runs()",
        "who died holds nothing",
        EPHEMERAL + "test_a_session_that_ends_removes_its_own_ephemeral_keys_at_one_revision",
    ),
    Mutant(
        "what was written over an ephemeral key goes with its session",
        "KeyValue._put_all",
        "previous.session",
        "False",
        "a write that was acknowledged is not lost",
        EPHEMERAL + "test_the_latest_write_decides_which_session_a_key_ends_with[later0]",
    ),
    Mutant(
        "a restored store does not know whose its keys are",
        "KeyValue.restore",
        "for item in state.items:",
        "for item in ():",
        "a restored replica goes on as the one that was saved",
        EPHEMERAL + "test_a_restored_store_knows_the_session_of_each_ephemeral_key",
    ),
    Mutant(
        "a session ends that was used since its end was proposed",
        "Sessions.expire",
        "session is not None and session.ends_at == ends_at",
        "session is not None",
        "a live client keeps what it holds",
        "tests/replica/execution/test_sessions.py::test_an_operation_keeps_its_session_alive",
    ),
    Mutant(
        "a leader that did not know that another led ends sessions",
        "Executor.execute",
        "case ExpireSession(session, ends_at) if is_current:",
        "case ExpireSession(session, ends_at):",
        "a live client keeps what it holds",
        "tests/replica/execution/test_executor.py::test_a_deposed_leader_that_does_not_know_it_ends_no_session",
    ),
    Mutant(
        "where nothing goes through the log no session ends",
        "OperationHandler.flush",
        "self._ballot != ZERO",
        "self._ballot != ZERO and taken",
        "who died holds nothing",
        OPERATIONS + "test_a_silent_session_expires_even_if_nothing_else_goes_through_the_log",
    ),
    Mutant(
        "a leader forgets whom it heard",
        "SessionLeases.find_expired",
        "self._renewed_at.update(dict.fromkeys(self._just_renewed, now))",
        "pass",
        "a live client keeps what it holds",
        LEASES + "test_a_renewed_session_lasts_its_full_timeout_from_the_renewal",
    ),
    Mutant(
        "a new leader ends the sessions that only the last one heard of",
        "SessionLeases.find_expired",
        "self._renewed_at.get(number, self._started_at)",
        "self._renewed_at.get(number, 0)",
        "who was called alive keeps what it holds, whoever leads",
        OPERATIONS + "test_a_new_leader_counts_all_sessions_as_renewed_when_its_term_begins",
    ),
    Mutant(
        "a session is called alive whose end is on its way",
        "SessionLeases.renew",
        "self._expired.get(number) == session.ends_at",
        "False",
        "who was called alive keeps what it holds, whoever leads",
        LEASES + "test_a_session_that_is_proposed_to_end_is_renewed_only_after_an_operation_is_executed",
    ),
    Mutant(
        "a new leader calls sessions alive that another may have ended",
        "OperationHandler._renews_without_log",
        "self._executor.leader_ballot != self._ballot",
        "False",
        "who was called alive keeps what it holds, whoever leads",
        OPERATIONS + "test_keep_alives_go_through_the_log_until_a_batch_of_this_term_is_executed",
    ),
    Mutant(
        "an idle session ends though a key lasts as long as it",
        "ClientSession._renew_or_expire",
        "self.ephemerals",
        "False",
        "a live client keeps what it holds",
        "tests/rpc/test_session.py::test_a_session_with_ephemerals_is_kept_alive_by_an_empty_operation",
    ),
    Mutant(
        "a lock is taken although others are ahead",
        "nearest",
        "ahead[0].key if ahead else None",
        "None",
        "one holder at a time",
        "tests/locks/three_nodes/test_locks.py::test_a_caller_that_gives_up_leaves_the_queue",
    ),
    Mutant(
        "who gives up on a lock keeps its place",
        "Holding._obtain",
        "claim is None and (not self._has_ended)",
        "False",
        "progress: a lock that nobody holds can be taken",
        "tests/locks/three_nodes/test_locks.py::test_a_caller_that_gives_up_leaves_the_queue",
    ),
    Mutant(
        "what is appended has the key of the change before",
        "KeyValue._operate",
        "self._revision + 1",
        "self._revision",
        "whoever asked first is first",
        "tests/machines/kv/test_store.py::test_an_appended_key_is_new_and_sorts_after_all_earlier_ones",
    ),
)
