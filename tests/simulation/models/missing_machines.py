"""Give a random log to a replica that lacks a state machine. It replays the first slots, and then learns the others.

The model: the replica must stop at a use of that machine, unless a replayed digest shows that the majority has skipped
that use too. A replica that continues after such a use is unconfirmed until it learns another digest.
"""

from random import Random

from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.loading import LOADER, Image, LoadPiece
from redpaxos.protocol.errors import MissingMachineError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Restore, encode
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Batch, ClassChange, DigestRequest, MajorityDigest, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.replica import Replica
from tests.helpers.machines import Sum
from tests.helpers.node_context import FIRST, empty_store
from tests.simulation.models.verdict import Verdict, differs

_INVARIANT = "missing machines"
_SLOT_COUNT = 6


class _SilentSum(Sum):
    """A machine whose results equal those of a skipped call."""

    def execute(self, command):
        super().execute(command)
        return b""


def missing_machines(seed):
    """Compare whether the replica stops with the model."""
    rng = Random(f"missing machines {seed}")
    is_abandoned = rng.random() < 0.6
    slots, uses = _draw_log(rng, is_abandoned=is_abandoned)
    replayed_count = rng.choice((len(slots), rng.randrange(len(slots))))
    confirmed = [each.slot for actions in slots[:replayed_count] for each in actions if type(each) is MajorityDigest]
    excused_end = max(confirmed) + 1 if confirmed and is_abandoned else 0
    must_stop = any(slot >= excused_end for slot in uses)

    values = [encode_batch(FIRST, actions) for actions in slots]
    store = empty_store()
    store.write([Learned(LOG, slot, FIRST, values[slot], 1, 0, ()) for slot in range(replayed_count)], sync=True)
    try:
        replica = Replica(LOG, store, {KEY_VALUE: KeyValue()})
        was_unconfirmed = replica.is_unconfirmed
        for slot in range(replayed_count, len(slots)):
            replica.handle("n", Chosen(slot, FIRST, values[slot]))
    except MissingMachineError:
        return Verdict() if must_stop else differs(_INVARIANT, f"a replica stops needlessly in {slots}")
    if must_stop:
        return differs(_INVARIANT, f"a replica continues after {slots}")
    return differs(_INVARIANT, f"a replica trusts its state in {slots}") if uses and not was_unconfirmed else Verdict()


def _draw_log(rng, *, is_abandoned):
    """Return the actions of each slot, and the slots that use the machine."""
    majority = Executor({KEY_VALUE: KeyValue()} | ({} if is_abandoned else {"sum": rng.choice((Sum, _SilentSum))()}))
    uses = rng.sample(range(1, _SLOT_COUNT), rng.randrange(3))
    audited, confirming = sorted(rng.sample(range(1, _SLOT_COUNT), 2))
    use = rng.choice((_call, _load, _conversion)) if is_abandoned and len(uses) == 1 else _call
    slots = []
    for slot in range(_SLOT_COUNT):
        actions = () if slot else (Upgrade(6), OpenSession("client", 1, 60_000))
        if slot in uses:
            actions += use(slot)
        if slot == audited:
            actions += (DigestRequest(),)
        if slot == confirming:
            actions += (MajorityDigest(audited, majority.digests.after(audited)),)
        majority.execute(slot, Batch(FIRST, actions))
        slots.append(actions)
    return slots, uses


def _call(number):
    return (Operations(1, number, 0, "sum", (b"5",)),)


def _load(number):
    piece = LoadPiece("sum", 0, encode(Image(5, [b"5"], [], True)), True)
    begin = Operations(1, number, 0, KEY_VALUE, (encode(Restore("backup", 0)),))
    return begin, Operations(1, number + 1, 0, LOADER, (encode(piece),))


def _conversion(_):
    return (ClassChange(Operations(0, 0, 0, "sum", ()), b"", 0),)
