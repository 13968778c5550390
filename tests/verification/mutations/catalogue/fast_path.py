"""Mutants for the fast paths. Only a caller that sends operations sequentially triggers them."""

from tests.verification.mutations.mutant import Mutant

_SEQUENTIAL = "tests/simulation/test_sequential_caller.py::test_one_caller_takes_every_fast_path_under_faults"

MUTANTS = (
    Mutant(
        "one vote is a quorum on the fast path",
        "LeaderFastPath.count",
        "self._quorum.accepted(self._voters)",
        "self._voters",
        "PMS 2.2: chosen is what a majority accepted at one number",
        _SEQUENTIAL,
        "outcomes",
    ),
    Mutant(
        "the fast path tells the roles nothing of its proposal",
        "LeaderFastPath.leave",
        "awaited is not None",
        "False",
        "PMS 2.2: a ballot has one value in a slot",
        _SEQUENTIAL,
        "one value a ballot",
    ),
    Mutant(
        "a vote on the fast path is not synced",
        "Outbox.answer_now",
        "self._write_synced(effects.persist)",
        "self._wiring.storage.write(effects.persist, sync=False)",
        "PMS 2.5: an acceptor records its answer before it sends it",
        _SEQUENTIAL,
        "durable first",
    ),
)
