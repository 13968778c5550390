"""Mutants for the rules that keep a replica without a state machine from harming the other replicas."""

from tests.verification.mutations.mutant import Mutant

_UNIT = "tests/replica/execution/test_missing_machines.py::"
_RULE = "a replica that lacks a machine never stops one that has it"

MUTANTS = (
    Mutant(
        "a replica executes past a missing machine",
        "Replica._execute",
        "self._needs_every_machine",
        "False",
        _RULE,
        _UNIT + "test_a_slot_that_needs_a_missing_machine_has_no_effect",
    ),
    Mutant(
        "the image of a missing machine is ignored",
        "Loader.execute",
        "piece.machine not in self._machines",
        "False",
        _RULE,
        _UNIT + "test_a_slot_that_needs_a_missing_machine_has_no_effect",
    ),
    Mutant(
        "the conversion of a missing machine is ignored",
        "Executor._execute_change",
        "call.machine not in self.machines",
        "False",
        _RULE,
        _UNIT + "test_a_slot_that_needs_a_missing_machine_has_no_effect",
    ),
    Mutant(
        "any digest excuses a missing machine",
        "Executor._record_confirmed",
        "self.digests.after(majority.slot) == majority.digest",
        "True",
        _RULE,
        _UNIT + "test_a_replay_names_the_machine_that_the_majority_has",
    ),
    Mutant(
        "an earlier digest excuses a missing machine",
        "MachineUse.accept_skipped",
        "last > slot",
        "False",
        _RULE,
        _UNIT + "test_a_digest_does_not_excuse_a_later_call",
    ),
    Mutant(
        "an older snapshot with a missing machine counts in the check",
        "Snapshots.is_unconfirmed",
        "bool(executor.use.missing)",
        "False",
        _RULE,
        _UNIT + "test_a_machine_that_the_majority_abandoned_is_not_needed",
    ),
    Mutant(
        "a snapshot with a missing machine is copied",
        "SnapshotTransfer._accept_page",
        "self._is_incomplete(part)",
        "False",
        _RULE,
        "tests/replica/execution/test_snapshot_transfer.py::"
        "test_a_snapshot_that_skipped_one_of_this_nodes_machines_is_not_copied",
    ),
)
