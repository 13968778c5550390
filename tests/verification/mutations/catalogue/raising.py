"""Mutants for commands that raise: replicas diverge, or a node wrongly stops, continues or responds too early."""

from tests.verification.mutations.mutant import Mutant

RAISING = "tests/replica/execution/test_raising.py::"
CHECK = "tests/replica/execution/test_check_after_raising.py::"

MUTANTS = (
    Mutant(
        "replicas compare the text of an exception",
        "Digests.add_results",
        "raised.type_name.encode()",
        "raised.reason",
        "no healthy node is stopped",
        RAISING + "test_replicas_agree_if_only_the_texts_differ",
    ),
    Mutant(
        "the text of an exception counts for the size of a session",
        "Raised.__len__",
        "return _COUNTED_BYTES",
        "return 1 + len(self.text)",
        "every replica refuses the same operations",
        RAISING + "test_replicas_agree_if_only_the_texts_differ",
    ),
    Mutant(
        "replicas do not compare the type of an exception",
        "Digests.add_results",
        "(_RAISED_PREFIX, raised.type_name.encode())",
        "(_RAISED_PREFIX,)",
        "a replica whose results differ stops",
        RAISING + "test_replicas_differ_if_the_types_differ_or_one_has_a_result",
    ),
    Mutant(
        "an exception is a result before the turn",
        "batch_executor",
        "release >= RAISED_RELEASE",
        "True",
        "commands change their meaning only at the slot of the turn",
        RAISING + "test_before_finalization_an_exception_stops_the_node_even_in_the_slot_of_the_upgrade",
    ),
    Mutant(
        "a lack of memory is the result of a command",
        "_result_or_raised",
        "is_fault_of_node(error)",
        "False",
        "a node stops when in doubt",
        RAISING + "test_a_lack_of_memory_or_an_error_of_the_system_stops_the_node",
    ),
    Mutant(
        "a bug in the key-value store is the caller's error",
        "batch_executor",
        "getattr(machine, 'never_raises', False)",
        "False",
        "a node stops when in doubt",
        RAISING + "test_an_exception_of_the_key_value_store_stops_the_node",
    ),
    Mutant(
        "the leader tells of an exception before any check",
        "OperationHandler._queue_result",
        "raised_in(result) is None",
        "result",
        "a caller is told no exception that the other replicas deny",
        "tests/replica/requests/test_operations.py::test_an_exception_is_sent_only_after_a_check_also_to_a_client_that_asks_again",
    ),
    Mutant(
        "a check confirms an exception of a later slot",
        "ConsistencyCheck._need_check",
        "self._urgency.uncovered",
        "self._urgency.covered",
        "a caller is told no exception that the other replicas deny",
        CHECK + "test_a_check_that_began_before_an_exception_does_not_confirm_it",
    ),
    Mutant(
        "lost reports confirm an exception",
        "ConsistencyCheck._end_check",
        "not have_others_stopped_responding",
        "True",
        "a caller is told no exception that the other replicas deny",
        CHECK + "test_a_check_whose_reports_are_lost_sends_no_reply",
    ),
    Mutant(
        "a follower that raised waits for a regular check",
        "Executor._execute_new",
        "self.digests.raised_slot = self.end_slot",
        "self.digests.raised_slot = None",
        "a replica that alone raises stops",
        RAISING + "test_an_exception_is_unconfirmed_until_the_log_confirms_a_digest_that_covers_it",
    ),
)
