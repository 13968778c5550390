"""What a replica knows about the restore of a backup, and which slots a restore keeps out of the log.

A node proposes no client's command once it knows of a restore (replica/requests/restore_gate.py). But a command may be
in flight by then, and a new leader may recover one from an old vote. So the replicas decide as they execute.

They skip all commands of a slot or none, because a store does not record which commands added no entry.
"""

from redpaxos.protocol.releases import RESTORE_GATE_RELEASE
from redpaxos.protocol.slots.batch import commands_in
from redpaxos.protocol.values import Append, Batch, LogCommand

# Each resumed restore is a new client, and only the latest ones can still be running.
_CLIENT_COUNT = 8


class RestoreState:
    """Whether a restore has begun and not finished, and who performs it."""

    __slots__ = ("clients", "has_just_begun", "is_unfinished")

    def __init__(self) -> None:
        self.is_unfinished = False
        # Whether the replica has yet to notify the other roles of the first step.
        self.has_just_begun = False
        # The clients that have sent a step of the unfinished restore.
        self.clients: tuple[str, ...] = ()

    def note_step(self, client: str, *, is_unfinished: bool) -> None:
        """Record that the key-value store has accepted a step from this client."""
        self.has_just_begun = is_unfinished and (self.has_just_begun or not self.is_unfinished)
        self.is_unfinished = is_unfinished
        if not is_unfinished:
            self.clients = ()
        elif client not in self.clients:
            self.clients = (*self.clients, client)[-_CLIENT_COUNT:]

    def skips_commands(self, batch: Batch, next_revision: int, release: int) -> bool:
        """Return whether a slot's commands add no entries.

        During a restore, that applies to the commands of clients. It also applies to a page of the backup that does not
        continue the log, because two leaders may have proposed the same page.
        """
        if release < RESTORE_GATE_RELEASE:
            return False
        if self.is_unfinished and not all(map(is_restored, commands_in(batch))):
            return True
        for action in batch.actions:
            if type(action) is Append and action.time is not None:
                # The first command has the position of the whole page.
                return action.if_last_revision not in (None, next_revision - 1)
            if isinstance(action, LogCommand):
                break
        return False


def is_restored(command: LogCommand) -> bool:
    """Return whether a command comes from a backup."""
    return isinstance(command, Append) and command.is_restored
