"""An actor's inbox: messages, timers and a transport, all on one thread."""

import threading
import time
from types import SimpleNamespace

from redpaxos.actors.incoming.inbox import Inbox
from redpaxos.actors.timers import HeapTimers

DEADLINE_SECONDS = 5.0


class Socket:
    """A transport that counts its polls, and puts what waits in it into the inbox."""

    def __init__(self, inbox: Inbox) -> None:
        self._inbox = inbox
        self.waiting: list[str] = []
        self.polled_for: list[float] = []

    def wake_on(self, descriptor: int) -> None:
        """Ignore the waker, because poll() never waits."""

    def poll(self, longest_seconds: float) -> None:
        """Deliver at once."""
        self.polled_for.append(longest_seconds)
        for item in self.waiting:
            self._inbox.put(item)
        self.waiting.clear()


def test_what_is_put_is_got_in_order() -> None:
    inbox = Inbox()
    inbox.put("first")
    inbox.put("second")
    assert not inbox.empty()
    assert [inbox.get(), inbox.get()] == ["first", "second"]
    assert inbox.empty()
    inbox.close()


def test_a_message_from_another_thread_wakes_the_actor() -> None:
    inbox = Inbox()
    got: list[object] = []

    def wait() -> None:
        inbox.attach(HeapTimers(), None)
        got.extend(inbox.get() for _ in range(3))

    waiting = threading.Thread(target=wait)
    waiting.start()
    for item in ("one", "two", "three"):
        inbox.put(item)
    waiting.join(DEADLINE_SECONDS)
    assert got == ["one", "two", "three"]
    inbox.close()


def test_a_timer_expires_while_the_actor_waits_and_not_early() -> None:
    inbox, timers = Inbox(), HeapTimers()
    inbox.attach(timers, None)
    begun_at = time.monotonic()
    timers.after(0.03, lambda: inbox.put("expired"))
    assert inbox.get() == "expired"
    assert time.monotonic() - begun_at >= 0.03
    inbox.close()


def test_timers_expire_in_order_of_time_and_then_of_starting() -> None:
    timers, expired = HeapTimers(), list[str]()
    timers.after(60.0, lambda: expired.append("late"))
    for name in ("first", "second", "third"):
        timers.after(0.0, lambda name=name: expired.append(name))  # type: ignore[misc]
    assert 0 < timers.run_due(100.0) <= 60.0
    assert expired == ["first", "second", "third"]


def test_a_withdrawn_timer_neither_expires_nor_shortens_the_wait() -> None:
    timers, expired = HeapTimers(), []
    for seconds in (0.0, 5.0):
        withdraw = timers.after(seconds, lambda: expired.append("withdrawn"))
        withdraw()
    assert timers.run_due(7.0) == 7.0
    assert expired == []


def test_a_timer_may_start_another_that_is_due_at_once() -> None:
    timers, expired = HeapTimers(), list[str]()
    timers.after(0.0, lambda: timers.after(0.0, lambda: expired.append("second")))
    assert timers.run_due(7.0) == 7.0
    assert expired == ["second"]


def test_the_transport_is_waited_on_until_the_next_timer() -> None:
    inbox, timers = Inbox(), HeapTimers()
    socket = Socket(inbox)
    inbox.attach(timers, socket)
    timers.after(30.0, lambda: None)
    socket.waiting.append("arrived")
    assert inbox.get() == "arrived"
    assert 29.0 < socket.polled_for[0] <= 30.0
    inbox.close()


def test_arrivals_are_delivered_before_each_message_without_waiting() -> None:
    inbox = Inbox()
    socket = Socket(inbox)
    inbox.attach(HeapTimers(), socket)
    inbox.put("told")
    socket.waiting.append("arrived")
    assert [inbox.get(), inbox.get()] == ["told", "arrived"]
    assert socket.polled_for == [0.0, 0.0]
    inbox.close()


def test_a_closed_inbox_wakes_no_thread() -> None:
    inbox = Inbox()
    inbox.close()
    inbox.close()
    inbox.put("late")
    assert not inbox.empty()


def test_what_is_left_after_the_actor_has_ended_is_taken_without_the_transport() -> None:
    polled: list[float] = []
    inbox = Inbox()
    inbox.attach(HeapTimers(), SimpleNamespace(wake_on=lambda descriptor: None, poll=polled.append))
    inbox.put("first")
    inbox.put("late")
    assert (inbox.get(), len(polled)) == ("first", 1)
    inbox.detach()
    inbox.close()
    assert (inbox.get(), len(polled)) == ("late", 1)
