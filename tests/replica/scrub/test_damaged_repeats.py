"""A repeated id whose entry is damaged is neither proposed again nor reported as not done."""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import DamageFound, JsonCommands, Propose
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.records import Learned, Repaired
from redpaxos.replica.requests.commands import SWEEPS_PER_TIMEOUT
from tests.helpers.node_context import BLUE, FIRST, RED, batch, empty_store
from tests.replica.requests.command_handlers import leading, new_handler, submit, sweeps

ROW = Damage("learned", LOG, 0)
FOUND = DamageFound(ROW)


def execute_and_damage(store):
    store.write([Learned(LOG, 0, FIRST, batch(BLUE), 1, 1, ((BLUE.id, 1),))], sync=True)
    assert store.flip_bit(ROW)


def test_a_client_is_told_unknown_and_its_other_commands_are_proposed():
    store = empty_store()
    handler = leading(store)
    execute_and_damage(store)
    assert not handler.fits_fast_path(submit(BLUE))
    effects = handler.handle("client-1", submit(BLUE, RED))
    assert [(send.message.id, send.message.kind) for send in effects.send] == [(BLUE.id, OutcomeKind.UNKNOWN)]
    assert effects.send_local == (FOUND, Propose((RED,)))


def test_a_publisher_is_told_unknown():
    store = empty_store()
    handler = leading(store)
    execute_and_damage(store)
    effects = handler.handle("p1", JsonCommands((BLUE,), ("",)))
    assert b"unknown: the entry with this id is damaged" in effects.announce[0].payload
    assert effects.send_local == (FOUND,)


def test_a_waiting_client_is_answered_after_the_repair():
    store = empty_store()
    handler = new_handler(store)
    handler.handle("client-1", submit(BLUE))
    execute_and_damage(store)
    effects = sweeps(handler, 2 * SWEEPS_PER_TIMEOUT)
    assert (effects.send, set(effects.send_local)) == ((), {FOUND})
    store.write([Repaired(LOG, 0, FIRST, batch(BLUE), 1, 1)], sync=True)
    assert [send.message.kind for send in sweeps(handler, 1).send] == [OutcomeKind.DONE]


def test_a_kept_proposal_is_abandoned_as_unknown():
    store = empty_store()
    handler = new_handler(store)
    handler.handle("p1", JsonCommands((BLUE,), ("",)))
    execute_and_damage(store)
    payloads = [each.payload for _ in range(100) for each in sweeps(handler, 1).announce]
    assert len(payloads) == 1
    assert b"unknown: the entry with this id is damaged" in payloads[0]
