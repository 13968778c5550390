"""Sample values for the tests of a client's requests."""

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.groups import decree_group
from redpaxos.protocol.values import Entry

ENTRY = Entry(1, 0, Ballot(1, "n1"), "r", b'"blue"')
DECREE = decree_group("colour")
