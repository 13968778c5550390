"""A mutant is replayed from its known seed, and only a stale seed starts a search."""

import pytest

from redpaxos.protocol.quorum import majority
from tests.verification.mutations import seeds
from tests.verification.mutations.seeds import Seed, catch

pytestmark = pytest.mark.slow

NAME = "a quorum one short is enough for phase 2"
LEDGER = {
    NAME: {"search": None, "simulation": [700, 1]},
    "half of the members are a majority": {"simulation": [800, 0]},
    "a learner believes one acceptor": {"simulation": [900, 0]},
}
KNOWN = Seed("simulation", 700, 1)


def tried_seeds(monkeypatch, catching):
    """Let only this seed catch the mutant, and return the list that receives each seed tried on the mutant."""
    tried = []

    def violation_of(seed, state_count=0):
        is_mutated = majority(("a1", "a2", "a3")).accepted(("a1",))
        if is_mutated:
            tried.append(seed)
        return "agreement" if is_mutated and seed == catching else ""

    monkeypatch.setattr(seeds, "violation_of", violation_of)
    return tried


def test_a_known_seed_needs_no_search(monkeypatch):
    tried = tried_seeds(monkeypatch, KNOWN)
    assert catch(NAME, LEDGER, 1) == (KNOWN, "agreement")
    assert tried == [KNOWN]


def test_a_stale_seed_is_followed_by_its_variants_the_seeds_of_its_module_and_a_bounded_search(monkeypatch):
    monkeypatch.setattr(seeds, "VARIANT_COUNT", 3)
    tried = tried_seeds(monkeypatch, Seed("search", 0))
    assert catch(NAME, LEDGER, 0.005) == (Seed("search", 0), "agreement")
    assert [seed[1:] for seed in tried[:-1]] == [(700, 1), (700, 0), (700, 2), (800, 0), (0, 0), (1, 0)]


def test_a_seed_that_also_fails_without_the_mutant_does_not_count(monkeypatch):
    monkeypatch.setattr(seeds, "violation_of", lambda *_: "agreement")
    assert catch(NAME, {NAME: {"simulation": [700, 1]}}, 0.005) is None
