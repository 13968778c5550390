"""Mutants that guess what another leader has done with a published proposal."""

from tests.verification.mutations.mutant import Mutant

_VERDICTS = "tests/replica/requests/test_verdicts.py"
_MERGING = "tests/rpc/test_merging.py"
_PROOF = "a final answer needs proof"
_ONE_OUTCOME = "a node proposes no copy whose earlier outcome it cannot see"

MUTANTS = (
    Mutant(
        "an equal value acknowledges a proposal without an id",
        "verdicts:decide",
        "not (command.id or is_own)",
        "False",
        _PROOF,
        f"{_VERDICTS}::test_an_equal_request_without_an_id_proves_nothing",
    ),
    Mutant(
        "a full queue compares an entry with the values that it has dropped",
        "verdicts:decide",
        "not has_value(command)",
        "not has_value(command) and not is_trimmed",
        _PROOF,
        f"{_VERDICTS}::test_dropped_values_are_not_compared_with_a_trimmed_entry",
    ),
    Mutant(
        "the retry of a trimmed entry is answered only on a reply channel",
        "CommandHandler._answer",
        "request.is_published",
        "request.is_published and (request.reply or not isinstance(evidence, tuple))",
        "a proposal with an id is either chosen or refused",
        f"{_VERDICTS}::test_a_retry_without_a_reply_is_answered_on_chosen",
    ),
    Mutant(
        "a successor proposes an append that a trimmed slot has refused",
        "Replica._execute_any",
        "tail_count = 0",
        "tail_count = 0\nrefusals = refusals if trimmed is NOTHING else ()",
        _ONE_OUTCOME,
        f"{_VERDICTS}::test_only_the_copy_of_an_append_that_a_trimmed_slot_has_refused_is_not_proposed",
    ),
    Mutant(
        "a successor ignores the size limit of a leader that it has not heard",
        "CommandHandler.handle",
        "message.value_bytes < self._settings.value_bytes",
        "False",
        _ONE_OUTCOME,
        "tests/replica/requests/test_size_limit.py"
        "::test_a_successor_that_has_missed_a_term_learns_its_limit_from_the_acceptors",
    ),
    Mutant(
        "a client gives a merged call the outcome of another",
        "Merger._confirm",
        "request.calls.pop(entry.id, None)",
        "request.calls.pop(next(reversed(request.calls), entry.id), None)",
        "each call of a merged request has its own outcome",
        f"{_MERGING}::test_each_call_of_a_request_gets_its_own_entry_whatever_their_order",
    ),
)
