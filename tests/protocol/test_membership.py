"""Membership: which nodes vote after a change, and that no quorum misses what was chosen."""

from collections.abc import Iterator

import pytest

from redpaxos.paxos.consensus.first_ballots import FirstBallots
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.groups import decree_group, decree_name, is_decree, members_group
from redpaxos.protocol.members import Membership, decode_members, encode_members, first_members, successor
from redpaxos.protocol.quorum import majority
from tests.helpers.node_context import context

FOUNDERS = first_members(("n3", "n1", "n2"))


def test_a_new_member_replaces_a_lost_one() -> None:
    members = FOUNDERS.joined("n4", "store-4", 1, lost="n2")
    assert members == Membership(1, ("n1", "n3", "n4"), (("n4", "store-4"),), ("n2",))
    assert (members.store_of("n4"), members.store_of("n1"), members.shown) == ("store-4", "", "n1,n3,n4")
    assert members.joined("n5", "store-5", 2, lost="n4") == Membership(
        2, ("n1", "n3", "n5"), (("n5", "store-5"),), ("n2", "n4")
    )


def test_a_new_member_can_join_without_replacing_another() -> None:
    members = FOUNDERS.joined("n4", "store-4", 1)
    assert members == Membership(1, ("n1", "n2", "n3", "n4"), (("n4", "store-4"),), ())
    assert members.quorum.accept_count == 3


def test_a_membership_follows_only_earlier_ones_of_its_cluster() -> None:
    later = FOUNDERS.joined("n4", "store-4", 1, lost="n2")
    latest = later.joined("n5", "store-5", 3, lost="n4")
    assert later.follows(FOUNDERS)
    assert latest.follows(FOUNDERS)
    assert latest.follows(first_members(later.members))
    assert not FOUNDERS.follows(later)
    assert not later.follows(later)
    assert not later.follows(first_members(("m1", "m2", "m3")))


@pytest.mark.parametrize(
    ("members", "name", "lost", "reason"),
    [
        (FOUNDERS, "n5", "n4", "n4 is not a member"),
        (FOUNDERS, "n1", "n2", "n1 is already a member, with a different store"),
        (FOUNDERS, "n1", "", "n1 is already a member, with a different store"),
        (first_members(("n1",)), "n1", "n1", "n1 is the only member"),
        (first_members(("n1",)), "n2", "n1", "n1 is the only member"),
    ],
)
def test_a_node_that_may_not_join_is_refused(members: Membership, name: str, lost: str, reason: str) -> None:
    with pytest.raises(ConfigurationError, match=reason):
        members.joined(name, "store", members.number + 1, lost=lost)


def test_a_membership_succeeds_another_by_one_new_member_only() -> None:
    founders = first_members(("n1", "n2", "n3"))
    five = founders.joined("n4", "store", 1, lost="n3").joined("n5", "other", 2)
    assert [founders.joined("n4", "store", 3, lost=lost).succeeds(founders) for lost in ("", "n3")] == [True, True]
    made_up = Membership(1, founders.members, (("n3", "store"),))
    others = (founders, five, made_up, first_members(("n1",)), first_members(("n2", "n3", "n4")))
    assert not any(members.succeeds(founders) for members in others)


def test_a_name_that_rejoins_gets_a_new_member_id_each_time_with_higher_rounds() -> None:
    once = FOUNDERS.joined("n3", "second", 1, lost="n3")
    twice = once.joined("n3", "third", 2, lost="n3")
    after_removal = FOUNDERS.without("n3", 1).joined("n3", "second", 2)
    assert [members.member_id_of("n3") for members in (FOUNDERS, once, twice, after_removal)] == [
        "n3",
        "n3+1",
        "n3+2",
        "n3+1",
    ]
    assert [members.used_round("n3") for members in (FOUNDERS, once, twice)] == [0, 10**9, 2 * 10**9]
    assert (twice.members, twice.newcomers, twice.member_id_of("n1"), twice.used_round("n1")) == (
        FOUNDERS.members,
        (("n3", "third"),),
        "n1",
        0,
    )
    assert [once.succeeds(FOUNDERS), twice.succeeds(once), twice.succeeds(FOUNDERS)] == [True, True, False]


def test_the_stores_of_a_former_member_id_are_not_those_of_the_current_one() -> None:
    members = FOUNDERS.joined("n3", "second", 1, lost="n3")
    recorded = {
        "n1/log": "kept",
        "n3/acceptor": "first",
        "n3/introduced": "first",
        "n3/log": "old",
        "n3+1/log": "new",
        "n30/log": "other",
    }
    present = members.present_stores("n1", recorded)
    assert [present.get(name) for name in recorded] == ["kept", "second", None, "new", "new", "other"]
    assert members.present_stores("n3", recorded) == recorded


def test_a_member_is_removed_unless_it_is_the_last_one_or_unknown() -> None:
    four = FOUNDERS.joined("n4", "store", 1)
    assert four.without("n4", 2) == Membership(2, FOUNDERS.members, (), ("n4",), has_shrunk=True)
    assert [four.without("n4", 2).succeeds(four), four.without("n4", 2).without("n3", 3).succeeds(four)] == [
        True,
        False,
    ]
    for members, reason in (
        (FOUNDERS, "n4 is not a member, so it cannot be removed"),
        (first_members(("n4",)), "n4 is the only member"),
    ):
        with pytest.raises(ConfigurationError, match=reason):
            members.without("n4", 1)


def test_a_decree_changes_the_members_only_under_their_own_number() -> None:
    members = FOUNDERS.without("n3", 2)
    assert [successor(FOUNDERS, number, encode_members(members)) for number in (1, 2)] == [None, members]


def test_an_encoded_membership_is_decoded_and_other_text_gives_none() -> None:
    members = FOUNDERS.joined("n4", "store-4", 1, lost="n2")
    assert decode_members(encode_members(members)) == members
    assert [decode_members(text) for text in (b'"blue"', "{}", b"[", b'{"number": -1, "members": ["n1"]}')] == [
        None
    ] * 4


def test_the_same_names_with_another_number_have_another_fingerprint() -> None:
    assert majority(("n1", "n2")).fingerprint != majority(("n1", "n2"), 2).fingerprint


def test_each_change_is_a_decree_that_no_user_can_name() -> None:
    group = members_group(3)
    assert (is_decree(group), decree_name(group)) == (True, "")
    assert decree_group("3") != group


def test_no_node_uses_first_ballots_after_a_change_of_members() -> None:
    founded = FirstBallots(context("a1"))
    founded.won_phase_1()
    later = FirstBallots(context("a1", membership=first_members(("a1", "a2")).joined("a3", "store", 1)))
    later.won_phase_1()
    assert founded.of("decree:colour") is not None
    assert later.of("decree:colour") is None


Counts = tuple[int, int, int]
"""The numbers of members that know a chosen value, that vote without knowing it, and that do not vote yet."""


def after(counts: Counts) -> Iterator[Counts]:
    """Return the counts after one more change, if the new member first asks the members that lack the value."""
    knowing, ignorant, waiting = counts
    if knowing:
        yield knowing - 1, ignorant, waiting + 1
    if ignorant:
        yield knowing, ignorant - 1, waiting + 1
    yield knowing, ignorant, waiting + 1
    needed = majority(map(str, range(sum(counts)))).transfer_count
    if waiting and knowing + ignorant >= needed:
        yield (knowing + 1, ignorant, waiting - 1) if ignorant < needed else (knowing, ignorant + 1, waiting - 1)


@pytest.mark.parametrize("size", range(1, 8))
def test_no_quorum_misses_what_was_chosen_however_members_change(size: int) -> None:
    chosen_by = majority(map(str, range(size))).accept_count
    found = {(chosen_by, size - chosen_by, 0)}
    fresh = set(found)
    while fresh:
        fresh = {counts for before in fresh for counts in after(before) if sum(counts) <= 9} - found
        found |= fresh
    assert len(found) > 20
    assert [counts for counts in found if counts[1] >= majority(map(str, range(sum(counts)))).prepare_count] == []


def after_removal(counts: Counts) -> Iterator[tuple[Counts, bool]]:
    """Return the counts while the members refresh.

    Each comes with whether a quorum may have refreshed, which allows the next change.
    """
    for place in (place for place, count in enumerate(counts) if count and sum(counts) > 1):
        knowing, ignorant, waiting = (count - (index == place) for index, count in enumerate(counts))
        members = Membership(1, tuple(map(str, range(sum(counts) - 1))), has_shrunk=True)
        # At least one of the members that a node asks, including itself, must know the value.
        assert ignorant < members.transfer_count
        can_ask = knowing + ignorant >= members.transfer_count
        for admitted in range(waiting * can_ask + 1):
            for taught in range(ignorant * can_ask + 1):
                later = knowing + admitted + taught, ignorant - taught, waiting - admitted
                yield later, later[0] >= members.quorum.accept_count


@pytest.mark.parametrize("size", range(1, 8))
def test_no_quorum_misses_what_was_chosen_if_members_are_also_removed(size: int) -> None:
    chosen_by = majority(map(str, range(size))).accept_count
    found = {((chosen_by, size - chosen_by, 0), True)}
    fresh = set(found)
    while fresh:
        changing = [counts for counts, may_change in fresh if may_change]
        grown = {(counts, True) for before in changing for counts in after(before) if sum(counts) <= 9}
        fresh = (grown | {state for before in changing for state in after_removal(before)}) - found
        found |= fresh
    assert len(found) > 50
    assert [counts for counts, _ in found if counts[1] >= majority(map(str, range(sum(counts)))).prepare_count] == []
