"""The JSON announcer: the node that got a command chosen announces it on a JSON channel, normally once."""

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import NOTHING, Announcement, Effects
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Elected, Executed
from redpaxos.protocol.published.announcements import JsonAnnouncer, chosen
from redpaxos.protocol.values import Entry
from tests.helpers.handlers import open_barrier
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST

ENTRIES = (Entry(1, 0, FIRST, BLUE.id, BLUE.value), Entry(2, 0, FIRST, "", b"null"))


def test_the_node_announces_values_chosen_at_its_ballot() -> None:
    announcer = JsonAnnouncer(LOG, open_barrier().visible)
    assert announcer.handle("p1", Elected(FIRST, 0)) == NOTHING
    first, second = (chosen(LOG, entry).payload for entry in ENTRIES)
    assert announcer.handle("p1", Executed(0, FIRST, ENTRIES)) == Effects(
        announce=(Announcement("chosen", first, (second,)),)
    )


def test_values_chosen_at_another_nodes_ballot_are_not_announced() -> None:
    announcer = JsonAnnouncer(LOG, open_barrier().visible)
    assert announcer.handle("p1", Executed(0, COMPETING_BALLOT, ENTRIES)) == NOTHING
    announcer.handle("p1", Elected(FIRST, 0))
    assert announcer.handle("p1", Executed(0, COMPETING_BALLOT, ENTRIES)) == NOTHING


def test_only_values_of_the_latest_ballot_are_announced() -> None:
    announcer = JsonAnnouncer(LOG, open_barrier().visible)
    announcer.handle("p1", Elected(FIRST, 0))
    announcer.handle("p1", Elected(Ballot(5, "p1"), 1))
    assert announcer.handle("p1", Executed(0, FIRST, ENTRIES)) == NOTHING
