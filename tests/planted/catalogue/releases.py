"""Mistakes in turning to a release, and in what release 2 may forget."""

from redpaxos.paxos.storage.releases import RELEASE
from tests.planted.planting import Mistake

UPGRADE = "tests/unit/replica/test_upgrade.py::"
RETENTION = "tests/unit/requests/test_retention.py::"
SKIPS = RETENTION + "test_a_replica_that_skips_expired_ids_takes_the_revisions_from_the_others"

MISTAKES = (
    Mistake(
        "a node offers a release that it lacks",
        "paxos/joining/peers.py",
        "= envelope.offer",
        f"= {RELEASE}",
        "a cluster turns when every member has the release",
        "tests/actors/test_releases.py::test_an_actor_notes_what_each_node_offers",
    ),
    Mistake(
        "a leader counts offers from long ago",
        "paxos/replica/upgrade.py",
        "offered.clear()",
        "pass",
        "a cluster turns when every member has the release",
        UPGRADE + "test_an_offer_from_before_the_question_does_not_count",
    ),
    Mistake(
        "a trimmed entry loses its id at once",
        "paxos/replica/replica.py",
        "end_slot, trim.first_revision, trim.first_id_revision",
        "end_slot, trim.first_revision, trim.first_revision",
        "an id once",
        RETENTION + "test_the_id_of_a_trimmed_entry_is_used_until_it_expires",
    ),
    Mistake(
        "a replica counts revisions in a log of which it has skipped entries",
        "paxos/replica/replica.py",
        "if self.is_without_state and (numbering",
        "if False and (numbering",
        "one log",
        SKIPS,
    ),
    Mistake(
        "a learner that has skipped ids takes a slot without its revisions",
        "paxos/consensus/learner.py",
        "if self.next_slot < self._numbered_end:",
        "if False:",
        "one log",
        SKIPS,
    ),
    Mistake(
        "an acceptor votes again in a decree that it has forgotten",
        "paxos/consensus/acceptor.py",
        "*self._promise(FORGOTTEN), Truncated(self.group, 1)",
        "Truncated(self.group, 1),",
        "a decree is decided once",
        "tests/unit/requests/test_forgotten_decrees.py::test_an_acceptor_drops_its_vote_and_never_votes_again",
    ),
)
