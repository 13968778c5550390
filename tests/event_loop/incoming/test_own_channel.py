"""The check of a node's own channel tells a denial from loss, an outage and a slow start."""

from types import SimpleNamespace

from redpaxos.channels.names import Channels
from redpaxos.event_loop.incoming.own_channel import MISSED_COUNT, OwnChannelCheck
from redpaxos.protocol.settings import Settings


def play(seconds, **settings):
    """Return the report and the number of warnings.

    In each second, a message comes from node `a` itself or from `b`, or the broker is down (`-`).
    """
    channels, warnings = Channels("shop"), []
    context = SimpleNamespace(node="a", settings=Settings(**settings))
    check = OwnChannelCheck(channels, context, lambda: sender != "-", lambda _, line: warnings.append(line))
    deliver = check.watching(lambda *_: None)
    for sender in seconds:
        if sender != "-":
            deliver(channels.outgoing("a", sender), b"")
        check.step()
    return set(check.report()), len(warnings)


ALMOST = "b" * (MISSED_COUNT - 1)


def test_lost_messages_are_tolerated():
    assert play(("a" + ALMOST) * 10) == (set(), 0)


def test_a_denial_is_logged_once_and_ends_with_the_next_message():
    assert play("a" + ALMOST * 10) == ({"channel_problem", "is_mute"}, 1)
    assert play("a" + ALMOST * 10 + "a") == (set(), 1)


def test_an_outage_is_not_a_denial():
    assert play("a" + ALMOST + "-" * 100 + ALMOST) == (set(), 0)


def test_a_long_search_for_a_clone_is_unready_without_a_warning():
    assert play("b" * 60, election_timeout_seconds=60) == ({"channel_problem"}, 0)
