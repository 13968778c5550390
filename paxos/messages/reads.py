"""Messages for queries of state machines, and for confirming the leader (paxos/requests/queries.py)."""

from msgspec import Struct

from redpaxos.paxos.ballot import Ballot, NodeName, Slot


class Read(Struct, frozen=True, array_like=True, tag=27, gc=False):
    """The client asks a node for a machine's answer to a question.

    - `linearizable`: the answer reflects every write that was answered before the question was asked.
    - Otherwise the node answers once it has executed every slot below `from_slot`.
    - With `waits`, it answers once the machine has something to say. A question that is repeated under the same number
      waits once.
    - The client has room for an answer of `room_bytes`, or of any size if that is 0.
    """

    number: Slot
    machine: NodeName
    question: bytes
    linearizable: bool
    waits: bool = False
    from_slot: Slot = 0
    room_bytes: Slot = 0


class Answer(Struct, frozen=True, array_like=True, tag=28, gc=False):
    """The node sends the machine's answer, which reflects every slot below `end_slot`.

    If it is not `known`, another node may have it, unless `body` has a reason: the machine does not exist, or it cannot
    answer. `delay` says what the read waits for, if it waits for a replicated class. `needed_bytes` is the size of an
    answer that the node has kept back, because the client had no room for it.
    """

    number: Slot
    known: bool
    body: bytes
    end_slot: Slot = 0
    delay: str = ""
    needed_bytes: Slot = 0


class ConfirmLeader(Struct, frozen=True, array_like=True, tag=29, gc=False):
    """The leader asks the acceptors whether its ballot is still the highest that they have promised."""

    ballot: Ballot
    number: Slot


class LeaderConfirmed(Struct, frozen=True, array_like=True, tag=30, gc=False):
    """The acceptor confirms to the leader that it has promised no higher ballot."""

    ballot: Ballot
    number: Slot


class ReadIndex(Struct, frozen=True, array_like=True, tag=31, gc=False):
    """A replica asks the leader up to which slot it must execute before it can answer a linearizable read."""

    number: Slot


class ReadIndexReply(Struct, frozen=True, array_like=True, tag=32, gc=False):
    """The leader lets the replica answer its earlier reads once it has executed every slot below `end_slot`."""

    number: Slot
    end_slot: Slot
