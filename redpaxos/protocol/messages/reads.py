"""Messages for queries of state machines, and for confirming the leader (replica/requests/queries.py)."""

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot, NodeName, Slot


class Read(Struct, frozen=True, array_like=True, tag=27, gc=False):
    """The client sends a query for a state machine to a node.

    - `linearizable`: the result reflects every write that was acknowledged before the query was sent.
    - Otherwise the node replies once it has executed every slot below `from_slot`.
    - With `waits`, the node replies once the machine has a result. A query that is resent with the same number does not
      create a second wait.
    - `room_bytes` is the largest result that the client accepts, or 0 for no limit.
    """

    number: Slot
    machine: NodeName
    question: bytes
    linearizable: bool
    waits: bool = False
    from_slot: Slot = 0
    room_bytes: Slot = 0


class Answer(Struct, frozen=True, array_like=True, tag=28, gc=False):
    """The node sends the result of a query, which reflects every slot below `end_slot`.

    If `known` is false and `body` is empty, another node might have the result. If `known` is false and `body` is not
    empty, `body` says why the query failed: the machine does not exist, or cannot answer. If the read is waiting for a
    replicated class or a restore, `delay` says why. `needed_bytes` is the size of a result that the node withheld
    because it exceeds the client's `room_bytes`.
    """

    number: Slot
    known: bool
    body: bytes
    end_slot: Slot = 0
    delay: str = ""
    needed_bytes: Slot = 0


RESTORING = "a backup is being restored into this cluster"
"""The reason why a request has to wait until a restore has finished."""

RESTORE_NOTICE = Answer(0, known=False, body=b"", delay=RESTORING)
"""Notifies a client that a node has declined one of its requests because of a restore.

No request has the number 0.
"""


class ConfirmLeader(Struct, frozen=True, array_like=True, tag=29, gc=False):
    """The leader asks the acceptors whether its ballot is still the highest that they have promised."""

    ballot: Ballot
    number: Slot


class LeaderConfirmed(Struct, frozen=True, array_like=True, tag=30, gc=False):
    """The acceptor confirms to the leader that it has promised no higher ballot."""

    ballot: Ballot
    number: Slot


class ReadIndex(Struct, frozen=True, array_like=True, tag=31, gc=False):
    """A replica asks the leader which slots must be executed before a linearizable read can be answered."""

    number: Slot


class ReadIndexReply(Struct, frozen=True, array_like=True, tag=32, gc=False):
    """The leader's reply: the replica may answer its earlier reads after executing every slot below `end_slot`."""

    number: Slot
    end_slot: Slot
