"""The context of a command: its user, connection and deadline."""

import asyncio
import time

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.errors import NotDoneError
from redpaxos.gateway import limits
from redpaxos.gateway.data.names import database_prefix
from redpaxos.gateway.users import ANYONE, User

_WRITE_SHARE = 1 / 15


class Caller(Struct, frozen=True):
    """A snapshot of a connection's state at the start of a command."""

    user: User
    protocol: int
    database: int
    ending: asyncio.Future[None]  # Resolves when LOCK must stop waiting: it blocks a holder, or the connection ends.
    gone: asyncio.Future[None]  # Resolves when the client has disconnected, and may have resent the command.
    began_at: float  # Monotonic time.
    answer_seconds: float  # The time within which this client gets a reply.
    spent_seconds: float = 0.0  # The part of that time which the command spent behind earlier commands.

    @classmethod
    def of_gateway(cls) -> Caller:
        """Return a caller for the gateway's internal requests."""
        never = asyncio.get_running_loop().create_future()
        return cls(
            ANYONE,
            protocol=2,
            database=0,
            ending=never,
            gone=never,
            began_at=time.monotonic(),
            answer_seconds=limits.ANSWER_SECONDS,
        )

    @property
    def deadline(self) -> float:
        """The time by which the gateway must reply."""
        return self.began_at + self.answer_seconds - self.spent_seconds

    @property
    def write_seconds(self) -> float:
        """The time that must be left to start a write, because an unknown outcome is worse than a definite failure."""
        return _WRITE_SHARE * self.answer_seconds

    @property
    def is_overdue(self) -> bool:
        """Whether the deadline had passed before the command began."""
        return self.spent_seconds >= self.answer_seconds

    def seconds_left(self, least: float = 0.0) -> float:
        """Return the time left for the command's next step. Raises NotDoneError if that step must not start."""
        if self.gone.done():
            # The client may have sent the command again, on another connection.
            raise NotDoneError("the connection has closed")
        seconds = int(100 * (self.deadline - time.monotonic())) / 100  # Rounded, because errors show it.
        if seconds <= least:
            raise NotDoneError(f"not done within {self.answer_seconds:g} s: the cluster is slow, or the key is busy")
        return seconds

    def with_new_deadline(self) -> Caller:
        """Return a copy with a fresh deadline, for a blocking command."""
        return replace(self, began_at=time.monotonic(), spent_seconds=0.0)

    def detached(self) -> Caller:
        """Return a copy with the same deadline, for work that continues if the connection closes."""
        return replace(self, gone=self.gone.get_loop().create_future())

    def store_key(self, name: bytes) -> str:
        """Return the store's key for a Redis key. Raises RefusalError if the name is invalid or denied to this user."""
        return database_prefix(self.database) + self.user.key(name)
