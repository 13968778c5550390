"""Mutants for logging the changes made by calls to a replicated class."""

from tests.verification.mutations.mutant import Mutant

VERSIONS = "tests/classes/test_class_versions.py::"
QUEUES = "tests/replica/requests/test_classes.py::"
ON_ITS_STATE = "a change is applied only to the state on which its call ran"

MUTANTS = (
    Mutant(
        "a version is only a counter",
        "next_version",
        "int.from_bytes(hashed.digest(), 'big')",
        "base + 1",
        ON_ITS_STATE,
        VERSIONS + "test_a_deposed_leaders_second_change_is_stale_after_its_successors_first",
    ),
    Mutant(
        "a replica applies a stale change",
        "StoredClass.apply",
        "outcome.base != self.version",
        "False",
        ON_ITS_STATE,
        QUEUES + "test_a_stale_change_sends_no_result_and_its_call_runs_again",
    ),
    Mutant(
        "a runner keeps a change that the log never got",
        "StoredClass.job_for",
        "RunnerJob(self._version, self._copy_of_tables(), [], reads, calls)",
        "RunnerJob(self._version, None if self._recent else self._copy_of_tables(), [], reads, calls)",
        "a read sees only what is chosen",
        VERSIONS + "test_a_runner_discards_a_change_that_never_reached_the_log",
    ),
    Mutant(
        "a runner overlooks a row that a method got by setdefault",
        "TrackingDict.setdefault",
        "self.on_use(key)",
        "key in self or self.on_use(key)",
        "the log has all that a call has changed",
        "tests/classes/test_runner.py::test_a_change_reaches_every_host",
    ),
    Mutant(
        "a runner overlooks a change inside an item of a set",
        "LiveField._edit_set",
        "self._altered_keys()",
        "set()",
        "the log has all that a call has changed",
        "tests/classes/test_stored_or_rejected.py::test_a_change_that_equality_does_not_show_is_stored",
    ),
    Mutant(
        "a runner overlooks a change to a class attribute",
        "Body.undo_changes",
        "self.is_current()",
        "True",
        "the log has all that a call has changed",
        "tests/classes/test_class_attributes.py::test_the_change_is_rejected_and_undone_whatever_else_the_method_does",
    ),
    Mutant(
        "a node accepts a mutable class attribute without an annotation",
        "_ambiguities",
        "is_mutable_data(value, kind)",
        "False",
        "the log has all that a call has changed",
        "tests/classes/test_declarations.py::test_a_mutable_attribute_needs_an_annotation_whatever_its_name",
    ),
)
