"""A store's format number says which release wrote it, and whether it has a journal."""

import pytest

from redpaxos.protocol.store.formats import KNOWN_RELEASES, is_journaled, release_of_store, store_format


@pytest.mark.parametrize("has_journal", [False, True])
def test_a_format_number_names_its_release_and_its_journal(has_journal):
    for release in KNOWN_RELEASES:
        number = store_format(release, has_journal=has_journal)
        assert (release_of_store(number), is_journaled(number)) == (release, has_journal)
