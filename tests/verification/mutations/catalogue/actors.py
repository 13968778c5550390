"""Mutants between a node and the application's actors. The simulator does not run this code."""

from tests.verification.mutations.mutant import Mutant

TESTS = "tests/actors/"

MUTANTS = (
    Mutant(
        "an ephemeral store counts as a copy of the log",
        "Incarnation._will_be_lost",
        "is_ephemeral(self.config.name)",
        "False",
        "votes are deleted only when enough lasting disks have the log",
        "tests/node/test_ephemeral.py::test_it_is_no_copy_and_is_not_missed",
    ),
    Mutant(
        "a directory that will not last counts as a copy of the log",
        "Incarnation._will_be_lost",
        "bool(why_not_lasting(storage.path.parent))",
        "False",
        "votes are deleted only when enough lasting disks have the log",
        "tests/node/test_directory_that_will_not_last.py::test_the_acceptor_keeps_its_votes_until_a_lasting_copy_exists",
    ),
    Mutant(
        "an actor's delayed promise counts although its sender was suspected meanwhile",
        "_DivertingLoop._dispatch_returned",
        "suspicion_count != self._suspicions[source]",
        "False",
        "no response of a stale store counts",
        TESTS + "test_proposer.py::test_a_promise_that_was_delayed_past_a_suspicion_of_its_sender_does_not_count",
    ),
    Mutant(
        "an actor's inbox has no limit",
        "actors.inbox:Inbox.put",
        "self._paxos_bytes < LIMIT_BYTES",
        "True",
        "a slow actor needs bounded memory",
        TESTS + "test_inbox.py::test_a_full_inbox_drops_only_paxos_messages_and_keeps_the_order",
    ),
    Mutant(
        "a subscription ignores the cluster's id",
        "actors.subscriptions:Subscription._run",
        "self._cluster_id",
        "''",
        "a stored revision is used only in its own cluster",
        TESTS + "test_subscriptions.py::test_a_subscriber_gets_values_only_from_the_cluster_with_its_id",
    ),
)
