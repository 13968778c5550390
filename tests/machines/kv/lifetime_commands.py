"""The commands for keys with a lifetime."""

from redpaxos.protocol.messages.keys import CompareAndSet, Expiring, Put, Restore, Transaction

BRIEF = Expiring(Put("a", b"1"), 1)
NEW_COMMANDS = (
    BRIEF,
    Transaction((), (Put("b", b""),), (BRIEF,)),
    Expiring(CompareAndSet("a", 0, None), 1),
    Restore("x", 0),
)
