"""The exception of a method reaches the caller with its class, its text, its arguments and its attributes."""

import errno
import json
import pickle
import threading
import traceback
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import msgspec
import pytest

from redpaxos.classes.exceptions import VALUE_BYTES, Details, details_of
from redpaxos.classes.raised import also, copy_of
from redpaxos.classes.replicated import Answer, asking_for_details, methods_of, result_of_exception
from redpaxos.errors import CommandRaisedError, NotDoneError
from redpaxos.machines.raised import Raised


class Hotel:
    def book(self) -> None: ...

    class ClosedError(KeyError):
        pass


class BookedError(Exception):
    reason = "unknown"

    def __init__(self, room, *, until: date, reason=None):
        super().__init__(f"{room} is booked")
        self.room = room
        self.until = until
        self.reason = reason


@dataclass(frozen=True)
class UnpaidError(Exception):
    amount: Decimal
    text: str = ""


class FinalError(ValueError):
    def __init_subclass__(cls):
        raise RuntimeError("no subclasses")


def arrived(original, *, has_details=True):
    """Return the exception that the caller receives when a node raises this one."""
    raised = Raised.of(original)
    sent = msgspec.msgpack.encode(details_of(original) if has_details else None)
    details = msgspec.msgpack.decode(sent, type=Details | None)
    copy = copy_of(raised, details, CommandRaisedError("the command ran", raised.type_name, raised.text), Hotel)
    assert isinstance(copy, CommandRaisedError)
    assert copy.type_name == type(original).__name__
    return copy


@pytest.mark.parametrize(
    ("original", "names"),
    [
        (ValueError("no", 7), ()),
        (Hotel.ClosedError("spa"), ()),
        (BookedError("12", until=date(2030, 1, 1)), ("room", "until", "reason")),
        (PermissionError("not yours", "ann"), ("errno", "strerror")),
        (OSError(errno.ENOENT, "gone", "from.txt", None, "to.txt"), ("errno", "strerror", "filename", "filename2")),
        (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), ("encoding", "object", "start", "end", "reason")),
        (ImportError("no", name="spa"), ("name", "msg")),
        (json.JSONDecodeError("bad", "{", 1), ("msg", "doc", "pos")),
    ],
)
def test_an_exception_arrives_as_it_was(original, names):
    copy = arrived(original)
    assert isinstance(copy, type(original))
    assert (str(copy), copy.text, copy.args) == (str(original), str(original), original.args)
    assert [getattr(copy, name) for name in names] == [getattr(original, name) for name in names]


def test_a_frozen_dataclass_arrives_with_its_annotated_fields():
    with pytest.raises(UnpaidError) as caught:
        raise arrived(UnpaidError(Decimal("1.50"), "its own"))
    assert (caught.value.amount, caught.value.text) == (Decimal("1.50"), "its own")


@pytest.mark.parametrize("reason", [threading.Lock(), date(2030, 1, 1), "x" * VALUE_BYTES], ids=type)
def test_an_attribute_that_cannot_be_sent_is_reported_and_shows_no_default(reason):
    copy = arrived(BookedError("12", until=date(2030, 1, 1), reason=reason))
    assert copy.room == "12"
    with pytest.raises(AttributeError, match="arrived without an attribute 'reason'"):
        _ = copy.reason


def test_arguments_that_cannot_be_sent_become_the_message():
    original = ValueError(threading.Lock())
    assert arrived(original).args == (str(original),)


def test_a_replica_that_runs_the_call_sends_only_the_name_and_the_text():
    copy = arrived(BookedError("12", until=date(2030, 1, 1)), has_details=False)
    assert isinstance(copy, BookedError)
    assert repr(copy) == "BookedError('12 is booked')"
    with pytest.raises(AttributeError, match="type_name and text always arrive"):
        _ = copy.room


@pytest.mark.parametrize("kind", [type("UnknownError", (ValueError,), {"__module__": "not_imported"}), FinalError])
def test_an_exception_whose_class_the_caller_lacks_arrives_as_its_base(kind):
    copy = arrived(kind("no"))
    assert isinstance(copy, ValueError)
    assert copy.args == ("no",)


@pytest.mark.parametrize("original", [SystemExit(1), StopIteration(), NotDoneError("no")], ids=type)
def test_an_exception_that_would_mislead_the_caller_arrives_as_a_plain_redpaxos_error(original):
    assert type(arrived(original)) is CommandRaisedError


@pytest.mark.parametrize(("kind", "is_joined"), [(TypeError, True), (FinalError, False)])
def test_an_error_also_gets_another_class_if_that_class_allows_it(kind, is_joined):
    error = also(kind, CommandRaisedError("the command ran", "Error", "text"))
    assert isinstance(error, CommandRaisedError)
    assert isinstance(error, kind) == is_joined


def test_a_group_arrives_with_its_members():
    inner = ExceptionGroup("inner", [BookedError("12", until=date(2030, 1, 1))])
    group = arrived(ExceptionGroup("two (or more)", [KeyError("a"), inner]))
    assert group.message == "two (or more)"
    booked, rest = group.split(BookedError)
    assert booked.exceptions[0].exceptions[0].room == "12"
    assert rest.exceptions[0].args == ("a",)


def test_a_group_that_is_too_large_or_too_deep_arrives_as_a_plain_redpaxos_error():
    deep = ValueError()
    for _ in range(2000):
        deep = ExceptionGroup("deep", [deep])
    large = ExceptionGroup("large", [ValueError("x" * 10_000)] * 30)
    assert [type(arrived(group)) for group in (deep, large)] == [CommandRaisedError] * 2


def test_a_traceback_has_the_notes_and_says_that_the_command_ran():
    original = ValueError("no")
    original.add_note("a note")
    assert traceback.format_exception_only(arrived(original)) == ["ValueError: no\n", "a note\n", "the command ran\n"]


def test_only_a_caller_that_requests_details_gets_an_exception_as_a_response():
    command = methods_of(Hotel)["book"].encode()
    error = KeyError("spa")
    assert result_of_exception(command, error) == Raised.of(error)
    answer = msgspec.msgpack.decode(result_of_exception(asking_for_details(command), error), type=Answer)
    assert (answer.has_run, answer.details) == (True, details_of(error))


def test_another_process_gets_a_plain_redpaxos_error():
    unpickled = pickle.loads(pickle.dumps(arrived(BookedError("12", until=date(2030, 1, 1)))))  # noqa: S301
    assert (type(unpickled), unpickled.text) == (CommandRaisedError, "12 is booked")
