"""The JSON channels: a value is returned as the text that came in, and an invalid proposal is refused with
the reason.
"""

import json
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.command_checks import rejection_reason
from redpaxos.protocol.effects import Announcement
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.published import json_text
from redpaxos.protocol.published.address import Address, is_read
from redpaxos.protocol.published.announcements import chosen, malformed, overload, rejection, repetition
from redpaxos.protocol.published.channels import CHOSEN, REJECTED
from redpaxos.protocol.published.json_text import check_json, is_same_json, outside_strings
from redpaxos.protocol.published.parsing import check_decree, check_id, check_machine, check_size, parse_proposal
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import ERASED, ERASED_IN_OUTCOME, Command, Entry
from tests.helpers.node_context import BLUE

ODD_VALUES = [
    "null", "false", "0", "-0", '""', "[]", "{}", "1.0", "1E400", "-1e-400", "123456789012345678901234567890",
    '"\\u00e9\\/\\n"', '"é😀"',
    '"\\ud83d\\ude00"', '{"a": 1, "a": 2}', "[ 1 ,\t2 ]", '"\\u0000"', "[" * 100 + "]" * 100, '"' + "[" * 500 + '"',
    '["\\"", "' + "{" * 200 + '"]', "[" * 100 + "]" * 99 + ",[]]",
]  # fmt: skip

# Nested 101 deep, but only after the first brackets have closed.
DEEP_AFTER_SHALLOW = b"[[" + b"[]," + b"[" * 99 + b"]" * 99 + b"]]"


@pytest.mark.parametrize("value", ODD_VALUES)
def test_a_value_is_returned_byte_for_byte(value: str) -> None:
    group, command = parse_proposal(f'{{"value": {value} , "id": "x"}}'.encode())
    assert (group, command) == (LOG, Command("x", value.encode()))
    announcement = chosen(LOG, Entry(1, 0, Ballot(1, "p1"), "x", value.encode()))
    assert b'"value":' + value.encode() + b"," in announcement.payload


def test_a_chosen_value_is_announced_as_one_json_object() -> None:
    announcement = chosen(LOG, Entry(5, 3, Ballot(2, "p1"), "x", b'{"a": null}'))
    assert announcement.json_channel == CHOSEN
    assert json.loads(announcement.payload) == {
        "group": "log", "slot": 3, "revision": 5, "id": "x", "value": {"a": None}, "ballot": [2, "p1"],
    }  # fmt: skip


def test_a_command_without_an_id_is_announced_with_the_id_null() -> None:
    assert json.loads(chosen(LOG, Entry(1, 0, Ballot(1, "p1"), "", b"1")).payload)["id"] is None


def test_a_decree_is_announced_with_its_name() -> None:
    text = json.loads(chosen(decree_group("colour"), Entry(1, 0, Ballot(1, "p1"), "", b"1")).payload)
    assert (text["group"], text["decree"]) == ("decree:colour", "colour")


def test_a_repeated_announcement_is_marked() -> None:
    entry = Entry(1, 0, Ballot(1, "p1"), "x", b"1")
    again = repetition(LOG, entry)
    assert again.json_channel == CHOSEN
    assert json.loads(again.payload)["repeated"] is True
    assert "repeated" not in json.loads(chosen(LOG, entry).payload)


@pytest.mark.parametrize(
    ("payload", "text"), [(b"", "it is empty"), (b'{"value": 1, "id": ""}', "it is empty; a proposal without")]
)
def test_an_empty_proposal_and_an_empty_id_are_refused_with_the_reason(payload: bytes, text: str) -> None:
    with pytest.raises(MalformedError, match=text):
        parse_proposal(payload)


def test_a_decree_is_proposed_and_queried_by_its_name() -> None:
    assert parse_proposal(b'{"decree": "colour", "value": "blue"}') == ("decree:colour", Command("", b'"blue"'))
    assert parse_proposal(b'{"decree": "colour", "value": null}') == ("decree:colour", Command("", b"null"))
    assert parse_proposal(b'{"decree": "colour"}') == ("decree:colour", None)


def test_a_proposal_much_longer_than_a_value_is_refused_unread() -> None:
    check_size(b"x" * 1100, 1000)
    with pytest.raises(MalformedError, match="the proposal has 10000 bytes, at most 1000 are allowed for a value"):
        check_size(b"x" * 10_000, 1000)


@pytest.mark.parametrize(
    ("payload", "kind"),
    [
        (b"", "not a proposal"),
        (b"Hello, Paxos!", "not a proposal"),
        (b"[]", "not a proposal"),
        (b"{}", "not a proposal"),
        (b'{"id": "x"}', "not a proposal"),
        (b'{"value": 1', "not a proposal"),
        (b'{"value": }', "not a proposal"),
        (b'{"value": 01}', "not a proposal"),
        (b'{"value": NaN}', "not a proposal"),
        (b'{"value": 1} {"value": 2}', "not a proposal"),
        (b'{"valeu": 1}', "not a proposal"),
        (b'{"value": 1, "id": 7}', "not a proposal"),
        (b'{"value": "\xff"}', "not a proposal"),
        (b'{"value": "\xed\xa0\x80"}', "not a proposal"),
        (b'{"value": "\\ud800"}', "not a proposal"),
        (b'{"value": 1, "decree": "\\udfff"}', "not a proposal"),
        (b'\xef\xbb\xbf{"value": 1}', "not a proposal"),
        (b'{"value": ' + b"[" * 100_000, "not a proposal"),
        (b'{"value": ' + b"[" * 101 + b"]" * 101 + b"}", "value"),
        (b'{"value": ' + b'{"a":' * 101 + b"1" + b"}" * 101 + b"}", "value"),
        (b'{"value": 1, "id": "' + b"x" * 129 + b'"}', "id"),
        (b'{"value": 1, "decree": ""}', "decree"),
        (b'{"value": 1, "decree": "' + b"x" * 129 + b'"}', "decree"),
    ],
)  # fmt: skip
def test_an_invalid_proposal_is_refused(payload: bytes, kind: str) -> None:
    with pytest.raises(MalformedError) as refused:
        parse_proposal(payload)
    assert refused.value.kind == kind


@pytest.mark.parametrize(
    ("payload", "reason"),
    [
        (rb'{"value": "so nice \ud83d"}', r"\ud83d at line 1, column 20 is a lone surrogate, such as half of an emoji"),
        (rb'{"value": "\uD83D\uDE00 \\ud83d \uDE00 and more"}', r"\uDE00 at line 1, column 33 is a lone surrogate"),
        (b'{"value": 1,\n "id": "\\ud83d\\u0041"}', r"\ud83d at line 2, column 9 is a lone surrogate"),
        (b'{"value": "cut', "it ends too early"),
        (b'{"value": [1', "it ends too early"),
        (b'{"value":\n  True}', "unexpected 'True}' at line 2, column 3"),
        (b'{"value": -Infinity}', "JSON has no -Infinity"),
        (b'{"value": "\xff"}', "byte 12 is not UTF-8"),
        (b'{"value": ' + b"[" * 100_000, "nested more than 100 deep"),
        (b'{"valeu": 1}', "unknown key 'valeu'; did you mean \"value\"?"),
        (b'{"item": "tea"}', "unknown key 'item'; the value belongs in \"value\""),
        (b'{"id": "a", "price": 1}', 'the value belongs in "value"'),
        (b'{"value": 1, "steam": "a"}', 'did you mean "stream"?'),
        (b'{"' + b"k" * 10_000 + b'": 1}', "unknown key 'kkk"),
        (b'{"value": 1, "id": ' + b"7" * 5000 + b"}", '"id" must be a string'),
        (b'{"value": 1, "if_last_revision": "7"}', '"if_last_revision" must be an integer'),
        (b'{"values": {}}', '"values" must be an array'),
        (b"[1]", 'expected an object such as {"value": 1}'),
    ],
    ids=lambda given: ascii(given[:30]),
)
def test_a_reason_names_the_error_and_its_position_in_a_short_line(payload: bytes, reason: str) -> None:
    with pytest.raises(MalformedError) as refused:
        parse_proposal(payload)
    assert reason in str(refused.value)
    assert len(str(refused.value)) < 120


@pytest.mark.parametrize("name", ["x", "x" * 128])
def test_names_and_ids_of_the_least_and_greatest_length_are_accepted(name: str) -> None:
    assert parse_proposal(f'{{"decree": "{name}"}}'.encode()) == (decree_group(name), None)
    assert parse_proposal(f'{{"id": "{name}", "value": 1}}'.encode()) == (LOG, Command(name, b"1"))


@pytest.mark.parametrize("check", [check_id, check_decree, check_machine])
def test_half_of_a_surrogate_pair_is_refused_as_a_name(check: Callable[[str], str]) -> None:
    with pytest.raises(MalformedError, match="is not text that can be sent"):
        check("\udcff")


@pytest.mark.parametrize("name", ["", "m" * 65])
def test_a_machines_name_has_1_to_64_characters(name: str) -> None:
    assert check_machine("m" * 64) == "m" * 64
    with pytest.raises(MalformedError, match="1 to 64 characters"):
        check_machine(name)


@pytest.mark.parametrize(
    "text", [b"", b"tru", b"1 2", b"\xff", b'"\xc3"', b"'a'", b"[" * 101 + b"]" * 101, DEEP_AFTER_SHALLOW]
)
def test_invalid_json_is_refused(text: bytes) -> None:
    with pytest.raises(MalformedError, match=r"^value: "):
        check_json(text)


def test_a_rejection_has_the_reason_and_the_group() -> None:
    announcement = rejection(decree_group("colour"), BLUE, "no reason")
    assert announcement == Announcement(
        REJECTED, b'{"reason":"no reason","group":"decree:colour","id":"id-blue","decree":"colour"}'
    )  # fmt: skip


def test_malformed_bytes_are_quoted_in_part_as_text() -> None:
    (announcement,) = malformed(b"\xff" + b"x" * 10_000, "not JSON")
    assert announcement.json_channel == REJECTED
    assert json.loads(announcement.payload) == {"reason": "not JSON", "proposal": "\ufffd" + "x" * 199}


def test_proposals_that_overflow_the_queue_are_each_answered_and_the_rest_is_counted():
    """Their outcome is unknown, because another node may have taken them."""
    addresses = (Address(id="a"), Address(decree="d"))
    *answered, rest = [json.loads(announcement.payload) for announcement in overload(addresses, more_count=7)]
    assert [(answer["group"], answer.get("id")) for answer in answered] == [(LOG, "a"), (decree_group("d"), None)]
    assert all(answer["reason"] == "unknown: overloaded, try later" for answer in answered)
    assert rest["reason"] == "unknown: overloaded, try later; 7 more proposals found no room"
    assert len(overload(addresses[:1])) == 1


def mixed(depth: int) -> bytes:
    """Return arrays and objects that are nested alternately."""
    return b'[{"a":' * (depth // 2) + (b"[]" if depth % 2 else b"0") + b"}]" * (depth // 2)


@pytest.mark.parametrize("depth", [101, 200])
def test_arrays_and_objects_count_together_against_the_depth(depth: int) -> None:
    assert check_json(mixed(100)) == mixed(100)
    with pytest.raises(MalformedError, match="nested more than 100 deep"):
        check_json(mixed(depth))
    with pytest.raises(MalformedError, match="nested more than 100 deep"):
        parse_proposal(b'{"value":%b}' % mixed(depth))


def test_what_release_4_accepted_is_accepted_only_from_its_backups() -> None:
    proposal = b'{"value":%b}' % mixed(200)
    with pytest.raises(MalformedError, match="nested more"):
        parse_proposal(proposal)
    assert rejection_reason(Command("old", mixed(200)), Settings()) == ""
    assert "nested more" in rejection_reason(Command("new", mixed(201)), Settings())


@pytest.mark.parametrize("piece_bytes", range(1, 8))
def test_strings_are_left_out_wherever_a_piece_ends(piece_bytes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_text, "_PIECE_BYTES", piece_bytes)
    text = json.dumps(["\\", '"[', {"": '\\"]\\\\'}, "\n{", 1]).encode()
    assert b"".join(outside_strings(text)) == b"[, , {: }, , 1]"


@pytest.mark.parametrize(
    ("payload", "reason"),
    [
        (b'{"value": [1,]}', "JSON is malformed"),
        (b'{"value": ' + b"[" * 1_000_000, "nested more than 100 deep"),
        (b'{"valeu": 1}', "unknown key 'valeu'"),
        (b'{"value": "\xff"}', "byte 12 is not UTF-8"),
    ],
    ids=lambda given: ascii(given[:30]),
)
def test_a_long_proposal_gets_its_reason_without_the_parser_that_builds_objects(
    payload: bytes, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(json_text, "_EXPLAINED_BYTES", 5)
    monkeypatch.setattr(json_text, "json", SimpleNamespace(detect_encoding=json.detect_encoding))
    with pytest.raises(MalformedError, match=reason):
        parse_proposal(payload)


@pytest.mark.parametrize(
    ("payload", "expected"),
    [(b'{"read": 1}', True), (b'{"value": {"read": 1}}', False), (b'{"read": null}', False), (b'{"read"', False)],
)
def test_a_read_is_distinguished_from_a_proposal_that_contains_the_word(payload, expected):
    assert is_read(payload) == expected


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        (b'{"a": 1, "b": "\\u00e9"}', '{"b":"é","a":1}'.encode(), True),
        (b"1", b"true", False),
        (b"1", b"1.0", False),
        (b"1", b'"1"', False),
        (b"1", ERASED, False),
        (b"1", b"[" * 100_000, False),
        (ERASED_IN_OUTCOME.strip(), ERASED_IN_OUTCOME, False),
    ],
    ids=["formatting", "boolean", "fraction", "string", "erased", "deep", "erased in an outcome"],
)
def test_values_are_compared_as_json(first, second, is_same):
    assert is_same_json(first, second) == is_same
