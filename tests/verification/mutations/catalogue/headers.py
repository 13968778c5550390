"""Mutants for the rules that keep headers with their value, and out of it."""

from tests.verification.mutations.mutant import Mutant

_SIMULATED = "tests/simulation/test_erasures.py::test_headers_live_and_die_with_their_values"
_PLAIN = "no reader gets headers as part of a value"

MUTANTS = (
    Mutant(
        "headers outlive an erasure",
        "Erasures.hide",
        "value=ERASED",
        "value=each.value[:each.value.find(10) + 1] + ERASED",
        "headers are erased with their value",
        _SIMULATED,
    ),
    Mutant("a JSON channel gets stored values", "chosen_texts", "value[:2] == MARK", "False", _PLAIN, _SIMULATED),
    Mutant("a page of slots has stored values", "_for_any_client", "bare(value)", "value", _PLAIN, _SIMULATED),
)
