"""Execute the repeated steps of a restore in random order, between the operations of other clients.

The model: a restore begins only on an empty log, a user's machine changes only outside the restore, and ids continue
above the restore's last bound.
"""

from random import Random

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages import keys as kv
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Command, OpenSession, Operations, Upgrade
from redpaxos.recipes.keys import prefix_of
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import FIRST, empty_store
from tests.simulation.models.verdict import Verdict, differs

_GENERATOR = prefix_of("ids", "orders")


def restored_state(seed):
    """Resume a restore with changing bounds, of which some arrive after its last step."""
    rng = Random(f"restored state {seed}")
    users_machine = KeyValue()
    store = KeyValue()
    replica = Replica(LOG, empty_store(), {kv.KEY_VALUE: store, "mine": users_machine})

    def learn(*actions):
        replica.handle("n", Chosen(replica.next_slot, FIRST, encode_batch(FIRST, actions)))

    def execute(command, machine=kv.KEY_VALUE):
        learn(Operations(1, replica.next_slot, 0, machine, (kv.encode(command),)))

    learn(Upgrade(RELEASE), OpenSession("client", 1, 60_000))
    has_entry = rng.random() < 0.2
    if has_entry:
        learn(Command("early", b"1"))
    first, *resumed = (kv.BoundedRestore("x", 0, revision=1000, ids_above=rng.randint(1, 999)) for _ in range(5))
    last = kv.Restore("x", 1, is_last=True)
    put = kv.Put("key", b"")
    commands = [first, *rng.sample([*resumed, last, put, put], 7)]
    for command in commands:
        execute(command, "mine" if command is put else kv.KEY_VALUE)

    if has_entry:
        return differs("restores", "a restore has begun behind an entry") if store.restoration else Verdict()
    end = commands.index(last)
    if users_machine.revision != commands[end:].count(put):
        return differs("restores", f"a user's machine has executed {users_machine.revision} puts of {commands}")
    *_, bound = (command.ids_above for command in commands[:end] if command is not put)
    result = store.execute(kv.encode(kv.Transaction((), (kv.Put(_GENERATOR, b""), kv.Get(_GENERATOR)), ())))
    next_id = kv.decode_result(result).results[1].items[0].version
    return Verdict() if next_id == bound + 1 else differs("restores", f"the next id is {next_id} after {commands}")
