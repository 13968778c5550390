"""How a corrupt copy of a chosen value is reported to roles."""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.store.damage import Damage, DamagedValueError


def test_the_error_names_the_damaged_slot():
    error = DamagedValueError(Damage("vote", LOG, 7))
    assert (error.damage.slot, str(error)) == (7, "log: the stored copy of slot 7 (vote) is damaged")
