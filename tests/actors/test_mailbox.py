"""The mailbox is bounded, hands over many items at a time, and sends one wake-up for many arrivals."""

import threading

from redpaxos.actors.incoming.mailbox import Mailbox, TimerExpiry


def put(mailbox, number, size_bytes=0):
    mailbox.put(str(number), bytes(size_bytes))


def take(mailbox, count):
    return [int(channel) for channel, _ in mailbox.take(count)]


def test_everything_that_waits_is_taken_at_once_oldest_first() -> None:
    mailbox = Mailbox()
    for item in range(5):
        put(mailbox, item)
    assert take(mailbox, 100) == [0, 1, 2, 3, 4]
    assert take(mailbox, 100) == []


def test_the_actor_is_woken_once_until_it_takes() -> None:
    mailbox = Mailbox()
    wakes: list[str] = []
    mailbox.attach(lambda: wakes.append("wake"))
    assert wakes == []
    put(mailbox, 1)
    put(mailbox, 2)
    assert len(wakes) == 1
    mailbox.take(100)
    put(mailbox, 3)
    assert len(wakes) == 2


def test_what_arrived_before_the_actor_was_attached_is_announced() -> None:
    mailbox = Mailbox()
    put(mailbox, 1)
    wakes: list[str] = []
    mailbox.attach(lambda: wakes.append("wake"))
    put(mailbox, 2)
    assert len(wakes) == 1


def test_what_does_not_fit_is_dropped_and_counted() -> None:
    mailbox = Mailbox(limit_bytes=1005)
    for item in range(10):
        put(mailbox, item)
    assert take(mailbox, 100) == [0, 1, 2, 3, 4]
    assert mailbox.dropped_count == 5
    put(mailbox, 10, 900)
    assert take(mailbox, 100) == []
    put(mailbox, 11, 800)
    assert take(mailbox, 100) == [11]


def test_local_items_are_never_dropped() -> None:
    mailbox = Mailbox(limit_bytes=0)
    put(mailbox, 1)
    mailbox.put_local(expiry := TimerExpiry("log", "egg", 1))
    assert mailbox.take(100) == [expiry]
    assert mailbox.dropped_count == 1


def test_the_actor_is_woken_again_for_what_is_over_the_limit() -> None:
    mailbox = Mailbox()
    wakes: list[str] = []
    mailbox.attach(lambda: wakes.append("wake"))
    for item in range(5):
        put(mailbox, item)
    assert take(mailbox, 3) == [0, 1, 2]
    assert len(wakes) == 2
    put(mailbox, 5)
    assert len(wakes) == 2
    assert take(mailbox, 3) == [3, 4, 5]
    assert len(wakes) == 2


def test_large_items_are_taken_a_few_at_a_time() -> None:
    mailbox = Mailbox()
    wakes: list[str] = []
    mailbox.attach(lambda: wakes.append("wake"))
    for item in range(5):
        put(mailbox, item, 300_000)
    put(mailbox, 5, 3_000_000)
    taken = []
    while portion := take(mailbox, 100):
        taken.append(portion)
    assert taken == [[0, 1], [2, 3], [4, 5]]
    assert len(wakes) == 3
    put(mailbox, 6)
    assert len(wakes) == 4


def test_no_item_is_lost_between_many_threads_and_one_actor() -> None:
    mailbox = Mailbox()
    woken = threading.Semaphore(0)
    mailbox.attach(woken.release)

    def fill(name: int) -> None:
        for item in range(500):
            mailbox.put(str(name), b"%d" % item)

    threads = [threading.Thread(target=fill, args=(name,)) for name in range(4)]
    for thread in threads:
        thread.start()
    taken = []
    while len(taken) < 2000:
        assert woken.acquire(timeout=5)
        taken += mailbox.take(100)
    for name in range(4):
        assert [int(item) for who, item in taken if who == str(name)] == list(range(500))
    for thread in threads:
        thread.join()
