"""Mutants for the rules of packed slots."""

from tests.verification.mutations.mutant import Mutant

_PAGES = "tests/replica/requests/test_packed_pages.py"
_SLOTS = "tests/replica/execution/test_packed_slots.py"
_AS_ENTRIES = f"{_PAGES}::test_a_slot_with_an_erased_trimmed_or_refused_value_is_sent_as_entries"
_READABLE = "a page carries a packed slot only if its reader may read every value in it"

MUTANTS = (
    Mutant(
        "a page carries a packed slot with an erased value",
        "PageReader._may_carry",
        "not self._erasures.has_any(range(slot.first_revision, slot.first_revision + slot.command_count))",
        "True",
        _READABLE,
        _AS_ENTRIES,
    ),
    Mutant(
        "a page carries a packed slot with a trimmed entry",
        "PageReader._may_carry",
        "slot.first_revision < self._first_revision",
        "False",
        _READABLE,
        _AS_ENTRIES,
    ),
    Mutant(
        "a page carries a packed slot with a refused value",
        "has_only_entries",
        "== learned.command_count",
        ">= learned.command_count",
        _READABLE,
        _AS_ENTRIES,
    ),
    Mutant(
        "a leader packs a batch that an earlier release cannot read",
        "LogProposer._batch_of",
        "self._releases.executed >= PACK_RELEASE",
        "True",
        "a cluster uses a format only after it has finalized its upgrade",
        f"{_SLOTS}::test_a_leader_packs_a_burst_once_every_node_can_read_it",
    ),
    Mutant(
        "a burst's append needs no predecessor",
        "Appender._streams_if_all_succeed",
        "self.revision_of(each.after) < first_id_revision",
        "False",
        "an append succeeds only if its conditions hold",
        f"{_SLOTS}::test_neither_packing_nor_the_shortcut_for_bursts_changes_what_a_slot_does",
    ),
)
