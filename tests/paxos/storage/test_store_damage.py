"""How a corrupt copy of a chosen value is reported to roles."""

from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.releases import STORE_CHECK_RELEASE
from redpaxos.paxos.storage.damage import Damage, DamagedValueError
from redpaxos.paxos.storage.formats import release_of_record
from redpaxos.paxos.storage.records import Repaired


def test_the_error_names_the_damaged_slot():
    error = DamagedValueError(Damage("vote", LOG, 7))
    assert (error.damage.slot, str(error)) == (7, "log: the stored copy of slot 7 (vote) is damaged")


def test_a_repair_needs_a_format_that_older_nodes_refuse():
    assert release_of_record(Repaired(LOG, 0, Ballot(1, "n1"), b"", 1, 1)) == STORE_CHECK_RELEASE
