"""Clients read the log completely, and each entry once."""

import pytest

from redpaxos.protocol.effects import ACCEPTORS, NOTHING, Effects, Send, StartTimer, sending
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.local import Chosen, Executed, Expired
from redpaxos.protocol.messages.log import ChosenSlot, ReadSlots, SlotsPage
from redpaxos.protocol.messages.wire import AskVotes, LogPage, ReadLog
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.values import Command, Entry
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.log_pages import CONTINUE, LogPageHandler
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.handlers import open_barrier
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, SETTINGS, batch, empty_store, end_cycle

ENTRIES = (
    Entry(1, 0, FIRST, BLUE.id, BLUE.value),
    Entry(2, 2, FIRST, RED.id, RED.value),
    Entry(3, 2, FIRST, "", GREEN.value),
)
FOURTH = Entry(4, 3, FIRST, "", GREEN.value)


@pytest.fixture
def store_reader() -> MemoryStorage:
    """A log of three commands in slots 0 and 2, with a NOOP and a repeated command between them."""
    store_reader = empty_store()
    replica = Replica(LOG, store_reader)
    for slot, value in enumerate((batch(BLUE), batch(BLUE), batch(RED, BLUE, GREEN))):
        end_cycle(store_reader, replica, replica.handle("n", Chosen(slot, FIRST, value)))
    return store_reader


def pages(handler: LogPageHandler, first_revision: int) -> list[LogPage]:
    """Return all pages starting at a revision, as a client reads them."""
    found: list[LogPage] = []
    while not found or first_revision < found[-1].end_revision:
        (send,) = handler.handle("c", ReadLog(7, first_revision)).send
        assert isinstance(send.message, LogPage)
        found.append(send.message)
        first_revision = found[-1].entries[-1].revision + 1 if found[-1].entries else found[-1].end_revision
    return found


@pytest.mark.parametrize(
    ("first_revision", "expected"), [(0, ENTRIES), (1, ENTRIES), (2, ENTRIES[1:]), (3, ENTRIES[2:]), (4, ()), (9, ())]
)
def test_the_log_is_read_from_a_revision_on(
    store_reader: MemoryStorage, first_revision: int, expected: tuple[Entry, ...]
) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    assert handler.handle("c", ReadLog(7, first_revision)) == sending("c", LogPage(7, expected, 4))


def test_the_log_is_read_slot_by_slot_with_all_that_was_chosen(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    once, again = ChosenSlot(FIRST, batch(BLUE), (1,)), ChosenSlot(FIRST, batch(BLUE), (0,))
    mixed = ChosenSlot(FIRST, batch(RED, BLUE, GREEN), (2, 0, 3))
    assert handler.handle("c", ReadSlots(7, 0)) == sending("c", SlotsPage(7, (once, again, mixed), 3))
    assert handler.handle("c", ReadSlots(8, 2)) == sending("c", SlotsPage(8, (mixed,), 3))
    assert handler.handle("c", ReadSlots(9, 3)) == sending("c", SlotsPage(9, (), 3))


def test_slots_are_read_in_pages(store_reader: MemoryStorage) -> None:
    (send,) = (
        LogPageHandler(LOG, store_reader, Settings(page_bytes=1), open_barrier()).handle("c", ReadSlots(7, 1)).send
    )
    assert send.message == SlotsPage(7, (ChosenSlot(FIRST, batch(BLUE), (0,)),), 3)


def test_an_empty_log_is_an_empty_page() -> None:
    handler = LogPageHandler(LOG, empty_store(), SETTINGS, open_barrier())
    assert handler.handle("c", ReadLog(7, 1)) == sending("c", LogPage(7, (), 1))


def test_a_long_log_comes_in_pages(store_reader: MemoryStorage) -> None:
    replica = Replica(LOG, store_reader)
    for slot in range(3, 20):
        end_cycle(store_reader, replica, replica.handle("n", Chosen(slot, FIRST, batch(Command("", b"1" * 100)))))
    found = pages(LogPageHandler(LOG, store_reader, Settings(page_bytes=500), open_barrier()), 1)
    assert [entry.revision for page in found for entry in page.entries] == list(range(1, 21))
    assert len(found) > 3


def test_a_read_that_waits_gets_the_next_entries(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    assert handler.handle("c", ReadLog(7, 4, waits=True)) == NOTHING
    assert handler.handle("n", Executed(3, FIRST, ())) == NOTHING
    assert handler.handle("n", Executed(4, FIRST, (FOURTH,))) == sending("c", LogPage(7, (FOURTH,), 5))
    assert handler.handle("n", Executed(5, FIRST, (FOURTH,))) == NOTHING


def test_two_reads_of_one_client_may_wait_and_a_repeated_one_is_answered_once(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    for number in (7, 8, 7):
        handler.handle("c", ReadLog(number, 4, waits=True))
    sent = handler.handle("n", Executed(3, FIRST, (FOURTH,))).send
    assert sent == (Send("c", LogPage(7, (FOURTH,), 5)), Send("c", LogPage(8, (FOURTH,), 5)))


def test_a_read_that_waits_for_a_decree_asks_the_acceptors() -> None:
    handler = LogPageHandler(decree_group("colour"), empty_store(), SETTINGS, open_barrier())
    assert handler.handle("c", ReadLog(7, 1, waits=True)) == sending(ACCEPTORS, AskVotes(0, 0))


def test_a_read_of_existing_entries_does_not_wait(store_reader: MemoryStorage) -> None:
    assert LogPageHandler(LOG, store_reader, SETTINGS, open_barrier()).handle(
        "c", ReadLog(7, 3, waits=True)
    ) == sending("c", LogPage(7, ENTRIES[2:], 4))


def test_a_read_that_waits_for_another_revision_gets_an_empty_page() -> None:
    handler = LogPageHandler(LOG, empty_store(), SETTINGS, open_barrier())
    handler.handle("behind", ReadLog(1, 0, waits=True))
    handler.handle("ahead", ReadLog(2, 9, waits=True))
    first = Entry(1, 0, FIRST, "", GREEN.value)
    assert handler.handle("n", Executed(0, FIRST, (first,))) == Effects(
        send=(Send("behind", LogPage(1, (), 2)), Send("ahead", LogPage(2, (), 2)))
    )


def test_a_client_that_reads_an_entry_of_this_cycle_gets_an_empty_page(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    handler.handle("n", Executed(3, FIRST, (FOURTH,)))
    assert handler.handle("c", ReadLog(7, 4)) == sending("c", LogPage(7, (), 5))


def test_a_read_that_waits_for_an_entry_of_this_cycle_gets_it_in_the_next(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    handler.handle("n", Executed(3, FIRST, (FOURTH,)))
    assert handler.handle("c", ReadLog(7, 4, waits=True)) == Effects(timers=(StartTimer(CONTINUE, 0.0),))
    replica = Replica(LOG, store_reader)
    end_cycle(store_reader, replica, replica.handle("n", Chosen(3, FIRST, batch(GREEN))))
    assert handler.handle("n", Expired(CONTINUE)) == sending("c", LogPage(7, (FOURTH,), 5))


def test_many_page_requests_are_answered_over_several_cycles(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    continuing = Effects(timers=(StartTimer(CONTINUE, 0.0),))
    asked = [ReadLog(number, 3) if number % 2 else ReadSlots(number, 3) for number in range(34)]
    answers = [handler.handle("c", question) for question in asked]
    assert (NOTHING in answers[:16], answers[16:]) == (False, [continuing, *[NOTHING] * 17])
    assert handler.handle("n", Expired("another")) == handler.flush() == NOTHING
    some = handler.handle("n", Expired(CONTINUE))
    assert ([send.message.number for send in some.send], some.timers) == (list(range(16, 32)), continuing.timers)  # type: ignore[union-attr]
    assert handler.flush() == NOTHING
    assert handler.handle("n", Expired(CONTINUE)) == sending("c", SlotsPage(32, (), 3)) + sending(
        "c", LogPage(33, ENTRIES[2:], 4)
    )
    assert handler.handle("c", ReadLog(34, 3)) == sending("c", LogPage(34, ENTRIES[2:], 4))


def test_a_limited_number_of_page_requests_wait(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    answered = [handler.handle("c", ReadSlots(number, 0)).send for number in range(1100)]
    handler.flush()
    while more := handler.handle("n", Expired(CONTINUE)).send:
        answered.append(more)
        handler.flush()
    assert sum(map(len, answered)) == 16 + 1000


def test_a_limited_number_of_reads_wait_and_the_oldest_is_evicted(store_reader: MemoryStorage) -> None:
    handler = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier())
    for number in range(1001):
        handler.handle(f"c{number}", ReadLog(number, 4, waits=True))
    targets = {send.target for send in handler.handle("n", Executed(3, FIRST, (FOURTH,))).send}
    assert len(targets) == 1000
    assert "c0" not in targets


def test_a_page_names_truncated_slots(store_reader: MemoryStorage) -> None:
    store_reader.write([Truncated(LOG, 2)], sync=True)
    (send,) = LogPageHandler(LOG, store_reader, SETTINGS, open_barrier()).handle("c", ReadSlots(7, 1)).send
    assert send.message == SlotsPage(7, (ChosenSlot(FIRST, batch(RED, BLUE, GREEN), (2, 0, 3)),), 3, ((1, 2),))
    assert pages(LogPageHandler(LOG, store_reader, SETTINGS, open_barrier()), 1)[0].entries == ENTRIES, (
        "slots with entries stay"
    )
