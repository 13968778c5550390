"""Who has sent a command, and how long it waits."""

import asyncio
import time

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.errors import NotDoneError
from redpaxos.gateway import limits
from redpaxos.gateway.data.names import database_prefix
from redpaxos.gateway.users import ANYONE, User


class Caller(Struct, frozen=True):
    """A connection, as of the beginning of one command."""

    user: User
    protocol: int
    database: int
    ending: asyncio.Future[None]  # Is done when LOCK has to stop waiting: it blocks a holder, or the connection ends.
    gone: asyncio.Future[None]  # Is done when the client has left, and may have resent the command.
    began_at: float  # By the monotonic clock.

    @classmethod
    def of_gateway(cls) -> "Caller":
        """Return an asker for what the gateway does on its own."""
        never = asyncio.get_running_loop().create_future()
        return cls(ANYONE, protocol=2, database=0, ending=never, gone=never, began_at=time.monotonic())

    @property
    def deadline(self) -> float:
        """When the command has to be answered."""
        return self.began_at + limits.ANSWER_SECONDS

    def seconds_left(self, least: float = 0.0) -> float:
        """Return the time for the command's next step. Raises NotDoneError if that step must not begin."""
        if self.gone.done():
            # The client may have sent the command again, on another connection.
            raise NotDoneError("the connection has closed")
        seconds = int(100 * (self.deadline - time.monotonic())) / 100  # In hundredths, because errors name it.
        if seconds <= least:
            raise NotDoneError(f"not done within {limits.ANSWER_SECONDS} s: the cluster is slow, or the key is busy")
        return seconds

    def anew(self) -> "Caller":
        """Return the same asker with its whole time, for a command that was asked to wait."""
        return replace(self, began_at=time.monotonic())

    def detached(self) -> "Caller":
        """Return an asker with the same deadline, for work that goes on if the connection closes."""
        return replace(self, gone=self.gone.get_loop().create_future())

    def store_key(self, name: bytes) -> str:
        """Return where a key is in the store. Raises RefusalError if the name is invalid, or not for this user."""
        return database_prefix(self.database) + self.user.key(name)
