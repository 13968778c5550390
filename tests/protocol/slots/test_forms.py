"""Each rewrite of a slot gives a form that is recognized, and that permits what the table says."""

import zlib

import pytest
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots import forms, rewriting
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.slots.forms import Form
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Trim
from tests.helpers.node_context import BLUE, FIRST, RED, batch, empty_store

# The second command is a duplicate, which gives the reducer something to drop.
SLOT = Learned(LOG, 0, FIRST, batch(BLUE, BLUE, RED), 1, 2, ((BLUE.id, 1), (RED.id, 2)))
TRUE_FOR = {
    forms.is_chosen_value: {Form.CHOSEN},
    forms.can_be_executed: {Form.CHOSEN, Form.PURGED},
    forms.is_rewritten_by_truncation: {Form.REDUCED},
    forms.keeps_commands: {Form.CHOSEN, Form.PURGED, Form.REDUCED},
    forms.is_kept_for_notes: {Form.STUB},
}


@pytest.fixture
def store():
    store = empty_store()
    store.write((SLOT,), sync=True)
    return store


@pytest.fixture
def values(store):
    return {
        Form.CHOSEN: SLOT.value,
        Form.PURGED: rewriting.without_values(SLOT, 2, store),
        Form.REDUCED: rewriting.reduced(SLOT, store),
        Form.COMPACTED: rewriting.compacted(SLOT, store),
        Form.STUB: rewriting.stub(SLOT),
    }


@pytest.mark.parametrize("form", Form)
def test_a_form_is_recognized_and_keeps_the_checksum_of_the_chosen_value(values, form):
    value = values[form]
    assert forms.form_of(value) is form
    assert forms.chosen_checksum(value, decode_batch(value)) == zlib.crc32(SLOT.value)


@pytest.mark.parametrize("question", TRUE_FOR)
def test_a_question_is_true_for_exactly_its_forms(values, question):
    assert {form for form in Form if question(values[form])} == TRUE_FOR[question]


@pytest.mark.parametrize("question", [forms.can_be_executed, forms.is_rewritten_by_truncation, forms.keeps_commands])
def test_a_frequent_question_needs_only_the_header(values, question):
    assert {form for form in Form if question(values[form][:2])} == TRUE_FOR[question]


def test_the_search_for_stubs_does_not_decode_a_slot_with_commands(values):
    assert not any(forms.is_kept_for_notes(values[form][:2]) for form in TRUE_FOR[forms.keeps_commands])


def test_a_reduced_slot_stays_reduced_when_it_is_purged(values, store):
    purged = rewriting.without_values(replace(SLOT, value=values[Form.REDUCED]), 2, store)
    assert BLUE.value not in purged
    assert forms.form_of(purged) is Form.REDUCED


@pytest.mark.parametrize("actions", [(), (Trim(5, 1),)])
def test_neither_a_noop_nor_a_trim_of_the_leader_looks_purged(actions):
    assert forms.form_of(encode_batch(FIRST, actions)) is Form.CHOSEN
