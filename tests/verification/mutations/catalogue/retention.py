"""Mutants in the agreement that automatic retention needs."""

from tests.verification.mutations.mutant import Mutant

AGREEMENT = "tests/replica/requests/test_retention_agreement.py::"
RULE = "retention deletes only what most of the running nodes that can lead would delete"

MUTANTS = (
    Mutant(
        "retention needs only half of the nodes",
        "_majority_cut",
        "len(cuts) // 2",
        "(len(cuts) - 1) // 2",
        RULE,
        AGREEMENT + "test_half_of_the_running_nodes_are_not_enough",
    ),
    Mutant(
        "retention deletes what the leader's settings keep",
        "_majority_cut",
        "majority.revision < own.revision",
        "True",
        RULE,
        AGREEMENT + "test_the_leader_deletes_nothing_that_its_own_settings_keep",
    ),
    Mutant(
        "retention applies the leader's duplicate window alone",
        "Retention._cuts",
        "self._id_cut(name, votes[name], end)",
        "self._id_cut(name, self._limits, end)",
        RULE,
        AGREEMENT + "test_an_id_is_kept_for_the_window_of_most_nodes",
    ),
    Mutant(
        "retention ignores a silent node",
        "RetentionPoll.votes",
        "if peer.is_awaited",
        "if False",
        RULE,
        AGREEMENT + "test_a_node_that_misses_some_rounds_is_not_outvoted",
    ),
    Mutant(
        "retention does not wait for unknown proposers",
        "RetentionPoll.votes",
        "self._round_count < _DISCOVERY_ROUNDS",
        "False",
        RULE,
        AGREEMENT + "test_a_proposer_that_the_leader_has_never_heard_of_gets_several_requests",
    ),
    Mutant(
        "retention keeps the vote of a stopped node",
        "RetentionPoll.ask",
        "peer.vote = None",
        "pass",
        RULE,
        AGREEMENT + "test_the_vote_of_a_node_that_has_stopped_no_longer_counts",
    ),
    Mutant(
        "retention counts the votes of an earlier poll",
        "RetentionPoll.close",
        "self._round_count = 0",
        "pass",
        RULE,
        AGREEMENT + "test_a_vote_from_an_earlier_poll_does_not_count",
    ),
    Mutant(
        "retention counts a node that never leads",
        "RetentionPoll.note_report",
        "reply.priority > 0",
        "True",
        RULE,
        AGREEMENT + "test_nodes_that_never_lead_do_not_vote",
    ),
    Mutant(
        "retention ignores a node whose proposer is starting",
        "RetentionPoll.note_report",
        '"proposer" not in reply.actors',
        "True",
        RULE,
        AGREEMENT + "test_a_node_whose_acceptor_responds_is_running_however_long_its_proposer_starts",
    ),
)
