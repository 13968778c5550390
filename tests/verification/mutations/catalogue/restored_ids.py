"""Mutants for the bound above which ids() continues after a restore."""

from tests.verification.mutations.mutant import Mutant

IDS = "tests/machines/kv/test_restored_ids.py::"

MUTANTS = (
    Mutant(
        "a resumed restore keeps a bound on ids that the operator has corrected",
        "KeyValue._load",
        "command.ids_above",
        "min(command.ids_above, self.restoration.revision)",
        "no id is issued twice",
        IDS + "test_ids_continue_above_the_last_bound_of_a_resumed_restore_while_revisions_jump",
    ),
    Mutant(
        "a late bound on ids changes a finished restore",
        "KeyValue._load",
        "isinstance(command, BoundedRestore) and (not self.restoration.is_done)",
        "isinstance(command, BoundedRestore)",
        "no id is issued twice",
        IDS + "test_a_bound_does_not_change_a_finished_restore",
    ),
)
