"""Which operations keep a client's session alive: those that may create state that expires with the session."""

from unittest.mock import Mock

import pytest

from redpaxos.kv import Append, CompareAndSet, Delete, Expiring, KeyValueStore, Put, Transaction
from redpaxos.machine import MachineClient
from redpaxos.protocol.messages.keys import ClaimFree, Free
from redpaxos.protocol.store.formats import RELEASE

PLAIN, EPHEMERAL = Put("k", b""), Put("k", b"", ephemeral=True)


@pytest.fixture
def session():
    return Mock(**{"thread.engine.connection.release": RELEASE})


@pytest.mark.parametrize(
    ("command", "keeps_alive"),
    [
        (EPHEMERAL, True),
        (Append("k", b"", ephemeral=True), True),
        (CompareAndSet("k", 0, b"", ephemeral=True), True),
        (Expiring(EPHEMERAL, 1.0), True),
        (Transaction((), (PLAIN, EPHEMERAL), ()), True),
        (Transaction((), (), (Expiring(EPHEMERAL, 1.0),)), True),
        (ClaimFree(Free("")), True),
        (PLAIN, False),
        (Delete("k"), False),
        (Transaction((), (PLAIN,), (Expiring(PLAIN, 1.0),)), False),
    ],
)
def test_ephemeral_keys_keep_the_session_alive(session, command, keeps_alive):
    KeyValueStore(session, None).submit(command)
    assert session.submit.call_args.args[0].is_ephemeral is keeps_alive


def test_the_use_of_a_custom_machine_keeps_the_session_alive(session):
    MachineClient("seats", session, None).call(b"")
    assert session.submit.call_args.args[0].is_ephemeral
