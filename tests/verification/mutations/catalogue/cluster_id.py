"""Mutants for the cluster id and for bootstrapping a cluster."""

from tests.verification.mutations.mutant import Mutant

_TESTS = "tests/paxos/membership/test_cluster_id.py::"

MUTANTS = (
    Mutant(
        "a node carries out a request for another cluster",
        "Peers._check_client",
        "if means_other_cluster",
        "if False",
        "another history refuses a request unexecuted",
        _TESTS + "test_a_request_for_another_cluster_is_refused_and_the_client_is_told",
    ),
    Mutant(
        "a node listens to a node of another cluster",
        "Peers._check_other_id",
        "if mine.expected",
        "if mine.given",
        "two histories never mix",
        _TESTS + "test_a_node_of_another_cluster_is_ignored_and_one_without_an_id_is_not",
    ),
    Mutant(
        "a founder takes any id that it hears",
        "IdProof.is_proven",
        "not self._acceptor_store_id or self._is_newcomer()",
        "True",
        "an id names one history",
        _TESTS + "test_a_bootstrapping_node_adopts_neither_the_id_nor_the_stores_of_a_former_cluster",
    ),
    Mutant(
        "a founder takes the id of a proposer that it remembers",
        "IdProof.is_proven",
        "is_remembered and has_first_hand_id",
        "is_remembered",
        "an id names one history",
        _TESTS + "test_a_bootstrapping_node_adopts_no_id_from_a_proposer_that_it_remembers",
    ),
    Mutant(
        "founders do not listen first",
        "Admission._is_admissible",
        "self._has_listened",
        "True",
        "no cluster begins beside a founded one",
        _TESTS + "test_a_store_listens_before_it_bootstraps",
    ),
    Mutant(
        "founders ignore a founded cluster",
        "Admission._is_admissible",
        "not self.awaits_foreign_cluster",
        "True",
        "no cluster begins beside a founded one",
        _TESTS + "test_a_store_that_has_seen_a_cluster_never_bootstraps_however_long_that_cluster_is_silent",
    ),
    Mutant(
        "empty disks found a cluster with a former one's id",
        "Admission._is_admissible",
        "not has_id",
        "True",
        "an id names one history",
        _TESTS + "test_a_store_with_an_id_joins_an_existing_cluster_and_never_bootstraps",
    ),
    Mutant(
        "a founder overlooks an older node",
        "ClusterUpgrade._bootstrap",
        "self._lowest_offer()",
        "self._own_offer",
        "a cluster turns only when no older node answers",
        _TESTS + "test_a_majority_generates_the_id_with_the_lowest_offer_that_arrives_in_time",
    ),
    Mutant(
        "the log of a new cluster stays at release 1",
        "LogProposer._batch_of",
        "upgrade_for_next_batch(self._releases)",
        "()",
        "commands are executed as the release that clients were told of",
        _TESTS + "test_the_log_of_a_cluster_upgraded_by_its_id_is_upgraded_before_its_first_command",
    ),
)
