"""A lock's queue, with the real state machine and no cluster."""

import time
from concurrent.futures import Future
from types import SimpleNamespace

from redpaxos.locks import Lock
from redpaxos.paxos.machines.kv.messages import Range, decode_result, encode
from redpaxos.paxos.machines.kv.store import KeyValue


class Store:
    """Executes the commands of one session at once."""

    def __init__(self, machine, session):
        self._machine = machine
        self._session = session
        self.session = SimpleNamespace(client_name="client", ttl=10.0, heard_at=lambda number: time.monotonic())

    def seconds(self, timeout):
        return 10.0

    def hand_in(self, command, reply, timeout):
        self._machine.enter_session(self._session)
        reply.set_result(decode_result(self._machine.execute(encode(command))))

    def give_back(self, command):
        reply = Future()
        self.hand_in(command, reply, 0.0)
        return reply


def test_a_caller_that_gives_up_leaves_the_queue():
    machine = KeyValue()
    holder, other = (Lock(Store(machine, session), "job", holder=name) for session, name in enumerate(("a", "b"), 1))
    assert holder.acquire()
    assert not other.acquire(1e-9)
    assert [item.value for item in decode_result(machine.query(encode(Range("")))).items] == [b"a"]
