"""Messages that read a backup from a node, and load its log into a new cluster."""

from enum import IntEnum

from msgspec import Struct

from redpaxos.protocol.ballot import ZERO, Ballot, Revision, Slot
from redpaxos.protocol.messages.decrees import DecreeName
from redpaxos.protocol.messages.keys import Restoration, SavedKey
from redpaxos.protocol.values import Command, LogCommand, VisibleEntry

OVERTAKEN = "a trim has deleted entries that the backup had yet to read"
"""The problem of a backup that can no longer be complete."""


class Section(IntEnum):
    """The part of a backup to read.

    A request for MOMENT makes the replica capture its state. Requests for KEYS and MACHINES then read that state.
    """

    MOMENT = 0
    KEYS = 1
    # A request at or beyond the end of the moment's log lets the purge continue.
    LOG = 2
    MACHINES = 3
    # The notes of the slots before the moment. A client reads them before LOG.
    STREAMS = 4
    # Like LOG, but the replica keeps the captured state.
    LOG_SAMPLE = 5


class ReadBackup(Struct, frozen=True, array_like=True, tag=70, gc=False):
    """The client requests a page from a replica, starting at a key, byte, slot or revision.

    `backup` is a random id.
    """

    number: Slot
    backup: Slot
    section: Section
    position: Slot = 0
    # Read the copy of the replica that has executed this backup's votes.
    has_votes: bool = False
    # The client's release. A node refuses a page that the client would not save whole.
    release: Slot = 0


class ReadVotes(Struct, frozen=True, array_like=True, tag=130, gc=False):
    """The client asks an acceptor for a page of its votes in the log."""

    number: Slot
    first_slot: Slot


class SavedVote(Struct, frozen=True, array_like=True, gc=False):
    """An acceptor's vote in a slot of the log."""

    slot: Slot
    ballot: Ballot
    value: bytes


class ExecuteVotes(Struct, frozen=True, array_like=True, tag=131, gc=False):
    """The client asks a replica to execute votes on a copy of its state, for one backup.

    The response's `position` is the copy's next slot. A request without votes only queries that position.
    """

    number: Slot
    backup: Slot
    votes: tuple[SavedVote, ...]


class ReadDecrees(Struct, frozen=True, array_like=True, tag=71, gc=False):
    """The client asks for the next page of decrees.

    A learner lists the decrees that it has learned, and an acceptor lists the decrees in which it has voted.
    """

    number: Slot
    after: DecreeName


class LoadLog(Struct, frozen=True, array_like=True, tag=72, gc=False):
    """The client asks the leader to report where the log ends, and to append these commands in one slot.

    The leader appends them only if `first_revision` continues the log or the commands in flight. A command without a
    time does not get the leader's.
    """

    number: Slot
    first_revision: Revision
    commands: tuple[LogCommand, ...]


class Moment(Struct, frozen=True, array_like=True, gc=False):
    """Describes a replica's state just before `slot`.

    `key_count` includes ephemeral keys. `machines` names the user-defined state machines.
    """

    slot: Slot
    key_revision: Revision
    key_count: Slot
    end_revision: Revision
    machines: tuple[str, ...]
    restoration: Restoration | None
    # 0 if the cluster has no quota.
    quota_bytes: Slot = 0
    # The release that the log has reached, whether the log may have streams, and the time of its last entry.
    release: Slot = 0
    has_streams: bool = False
    last_time: Slot = 0
    # How far the log is trimmed, as in Trim.
    first_revision: Revision = 1
    first_id_revision: Revision = 1
    # How many revisions were ever erased, and the highest of them.
    erased_count: Slot = 0
    last_erased_revision: Revision = 0
    # The slot after the last erasure of a whole stream.
    stream_erased_end: Slot = 0


class SavedDecree(Struct, frozen=True, array_like=True, gc=False):
    """A decree's value, or an acceptor's vote in it. `command` is None if the decree is forgotten."""

    name: DecreeName
    command: Command | None
    ballot: Ballot = ZERO


class BackupPage(Struct, frozen=True, array_like=True, tag=73, gc=False):
    """The node replies with the requested fields, or with a `problem` that explains why the request failed."""

    number: Slot
    problem: str = ""
    moment: Moment | None = None
    # Where the next page of keys or notes begins, the revision of the log's next entry, or the next slot of a copy.
    # A page of entries has the revision at which it begins, after any removed entries.
    position: Slot = 0
    keys: tuple[SavedKey, ...] = ()
    # A page of entries also reports how far the log is trimmed, as in Trim. That refers to the backup's moment, unless
    # the node has restarted.
    entries: tuple[VisibleEntry, ...] = ()
    first_revision: Revision = 1
    first_id_revision: Revision = 1
    # `after` asks for the next page of decrees. It is empty on the last one.
    decrees: tuple[SavedDecree, ...] = ()
    after: DecreeName = ""
    # A piece of the encoded images of users' machines by name (machines/loading.py).
    # It is empty after the last one.
    images: bytes = b""
    # The votes of an acceptor, and how many the copy of a replica has executed.
    votes: tuple[SavedVote, ...] = ()
    unconfirmed_slot_count: Slot = 0
    # The notes of those slots in a page that have runs (protocol/notes.py).
    notes: tuple[bytes, ...] = ()
    # For LoadLog: the revision after the commands in flight, at which the leader accepts more.
    loading_end: Revision = 0
    # In a page of entries: how many revisions the node has ever erased.
    erased_count: Slot = 0


BackupMessage = ReadBackup | ReadDecrees | ReadVotes | ExecuteVotes | LoadLog | BackupPage
"""Every message about backups."""
