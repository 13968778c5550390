"""Find out whether the log has an entry with an id, without proposing anything."""

from uuid import UUID

from redpaxos.errors import RejectedError
from redpaxos.protocol.messages.log import IdStatus
from redpaxos.rpc.arguments import checked_id
from redpaxos.rpc.thread import ClientThread
from redpaxos.support.comparison import PartlyCompared


class Lookup(PartlyCompared, frozen=True, repr_omit_defaults=True):
    """What the log knows of an id. It is truthy only if the id is committed.

    >>> revision = cluster.propose("paid", id="order-7").revision
    >>> cluster.lookup("order-7").revision == revision
    True
    >>> cluster.lookup("order-8").status
    'absent'

    - `status` is "committed", "waiting", "absent" or "absent_or_expired". The last one replaces "absent" once the
      cluster has forgotten any id: the id may then have belonged to an entry below `first_id_revision`. A delayed
      proposal is "waiting" until it is committed or cancelled.
    - `revision` is that of the id's entry, or of the first entry of its batch. It is None unless the id is committed.
    - `trimmed` is whether that entry's value has been deleted.
    - `is_producer` is whether the id is absent because it names a producer or an import, whose entries have other ids.
      Producer.resume() tells how far a producer has got.

    A proposal that is still in flight is absent, and may be committed later.
    """

    id: str
    status: IdStatus
    revision: int | None
    trimmed: bool
    first_id_revision: int
    is_producer: bool = False

    _IGNORED = ("is_producer",)

    def __bool__(self) -> bool:
        return self.revision is not None


def look_up(thread: ClientThread, command_id: str | UUID, timeout: float) -> Lookup:
    """Implement Client.lookup()."""
    if not command_id:  # checked_id() would generate one.
        raise RejectedError(f"expected the id of a proposal, found {command_id!r}")
    command_id = checked_id(command_id)
    position = thread.run(thread.engine.reads.look_up, command_id, timeout)
    revision = position.revision or None
    return Lookup(
        command_id, position.status, revision, position.is_trimmed, position.first_id_revision, position.is_producer
    )
