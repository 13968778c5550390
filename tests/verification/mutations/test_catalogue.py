"""Every mutant in the catalogue applies, and changes only what it declares."""

import pytest

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.wire import Accept, Accepted, Prepare
from redpaxos.protocol.quorum import majority
from tests.helpers.node_context import COMPETING_BALLOT, FIRST, empty_store
from tests.verification.mutations.catalogue.all import BY_NAME, EQUIVALENT, MUTANTS, PAIRS
from tests.verification.mutations.mutant import Mutant, mutated
from tests.verification.transcripts.scripts import TRAPS

pytestmark = pytest.mark.slow

ONE_SHORT = BY_NAME["a quorum one short is enough for phase 2"]


def test_the_catalogue_is_large_and_names_each_mutant_once() -> None:
    assert len(MUTANTS) >= 60
    assert len(BY_NAME) == len(MUTANTS)
    assert len({(mutant.function, mutant.right, mutant.wrong) for mutant in MUTANTS}) == len(MUTANTS)


@pytest.mark.parametrize("mutant", [*MUTANTS, *EQUIVALENT], ids=lambda mutant: mutant.name)
def test_a_mutant_applies_to_its_function(mutant: Mutant) -> None:
    with mutated(mutant):
        pass


def test_every_script_catches_some_mutant() -> None:
    trapped = {mutant.test.partition("[")[2].removesuffix("]") for mutant in MUTANTS}
    assert trapped.issuperset(script.__name__ for script in TRAPS)


def test_there_are_pairs_that_mask_each_other() -> None:
    assert len(PAIRS) >= 3


def test_a_mutant_is_active_only_inside_its_context() -> None:
    three = majority(("a1", "a2", "a3"))
    assert not three.accepted(("a1",))
    with mutated(ONE_SHORT):
        assert three.accepted(("a1",))
    assert not three.accepted(("a1",))


def test_several_mutants_apply_together_in_one_class_or_in_two() -> None:
    acceptor = Acceptor(LOG, empty_store("a1"))
    with mutated(
        BY_NAME["an acceptor accepts below its promise"],
        BY_NAME["an acceptor keeps its promise in memory only"],
        ONE_SHORT,
    ):
        assert acceptor.handle("p2", Prepare(COMPETING_BALLOT, 0)).persist == ()
        (accepted,) = acceptor.handle("p1", Accept(FIRST, 0, b"v", 0)).send
        assert majority(("a1", "a2", "a3")).accepted(("a1",))
    assert accepted.message == Accepted(FIRST, 0, 0)
