"""A leader that finalizes upgrades."""

from redpaxos.protocol.effects import EVERYONE, merge_effects, sending
from redpaxos.protocol.members import first_members
from redpaxos.protocol.messages.local import HEARTBEAT, Begin, Elected, Expired
from redpaxos.protocol.messages.wire import AskReport
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.replica.execution.upgrade import ClusterUpgrade
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.node_context import FIRST, MEMBERS, context

NEXT = RELEASE + 1
"""A future release. The leader only compares such numbers, so its code need not know that release."""
ASKS = sending(EVERYONE, AskReport())


class Leader:
    def __init__(
        self,
        next_slot=5,
        boot_count=2,
        *,
        offers=(),
        members=MEMBERS,
        records=(),
        own_offer=NEXT + 1,
        cluster_id="",
        given_id="",
    ):
        self.context = context(settings=Settings(max_cluster_version=own_offer), membership=first_members(members))
        self.context.cluster_id.known = cluster_id
        self.context.cluster_id.given = given_id
        store = MemoryStorage("demo", "p1", "store-1", boot_count)
        store.write(records, sync=True)
        self.role = ClusterUpgrade(self.context, lambda: next_slot, store)
        self.at_start = self.role.handle("p1", Begin())
        self.context.releases.offered.update(offers)
        self.at_election = self.role.handle("p1", Elected(FIRST, next_slot))

    def beats(self, count, offers):
        """Return the effects of `count` heartbeats. Before each one, nodes make these offers."""
        effects = []
        for _ in range(count):
            self.context.releases.offered |= offers
            effects.append(self.role.handle("p1", Expired(HEARTBEAT)))
        return merge_effects(effects)
