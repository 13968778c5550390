"""All mistakes, by name."""

from tests.planted.catalogue import (
    acceptor,
    admission,
    broadcaster,
    callers,
    classes,
    cluster_id,
    election,
    ephemeral,
    expiry,
    first_ballots,
    lane,
    leader,
    learner,
    lineage,
    log,
    members,
    proposer,
    quota,
    raising,
    reads,
    recipes,
    releases,
    requests,
    sessions,
    shell,
    steady,
    storage,
    truncation,
)
from tests.planted.catalogue.equivalent import EQUIVALENT
from tests.planted.catalogue.pairs import PAIRS

MISTAKES = (
    *acceptor.MISTAKES,
    *admission.MISTAKES,
    *learner.MISTAKES,
    *broadcaster.MISTAKES,
    *proposer.MISTAKES,
    *first_ballots.MISTAKES,
    *lane.MISTAKES,
    *leader.MISTAKES,
    *election.MISTAKES,
    *lineage.MISTAKES,
    *cluster_id.MISTAKES,
    *log.MISTAKES,
    *members.MISTAKES,
    *ephemeral.MISTAKES,
    *expiry.MISTAKES,
    *quota.MISTAKES,
    *raising.MISTAKES,
    *classes.MISTAKES,
    *reads.MISTAKES,
    *recipes.MISTAKES,
    *callers.MISTAKES,
    *releases.MISTAKES,
    *requests.MISTAKES,
    *sessions.MISTAKES,
    *shell.MISTAKES,
    *steady.MISTAKES,
    *storage.MISTAKES,
    *truncation.MISTAKES,
)

__all__ = ["BY_NAME", "EQUIVALENT", "MISTAKES", "PAIRS"]

BY_NAME = {mistake.name: mistake for mistake in MISTAKES}
