"""Write the directories of stopped nodes, and back them up."""

import io

from redpaxos.admin.backup.directories import back_up_directories
from redpaxos.admin.backup.file import BackupFile, DecreeRecord, EntryRecord, KeyRecord
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.store.records import Learned, Voted
from tests.helpers.node_context import FIRST, batch


def learned(slot, command, ballot=FIRST):
    return Learned(LOG, slot, ballot, batch(command, ballot=ballot), slot + 1, 1, ((command.id, slot + 1),))


def voted(slot, command, ballot=FIRST, group=LOG):
    return Voted(group, slot, ballot, batch(command, ballot=ballot))


def backup_of(*directories, **options):
    back_up_directories(directories, "shop", stream := io.BytesIO(), **options)
    return BackupFile(stream)


def data_in(backup):
    return [list(backup.records(kind)) for kind in (KeyRecord, EntryRecord, DecreeRecord)]
