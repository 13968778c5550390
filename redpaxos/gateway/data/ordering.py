"""Prevent a write whose outcome is unknown from being executed after a later write.

Each write carries the number of the session's first unanswered operation, and the cluster executes no operation with a
lower number. A later write therefore rules out an abandoned write, provided that all writes sent before the abandoned
write have completed too.
"""

import asyncio
from itertools import takewhile

from redpaxos.client import Client
from redpaxos.errors import OutcomeUnknownError
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.store import LoopStore
from redpaxos.protocol.messages.keys import KeyValueCommand, KeyValueResult


class OrderedStore(LoopStore):
    """A store that keeps writes in order even if the outcome of one is unknown.

    When a write's outcome is unknown, new writes wait for all writes that were sent before it.
    """

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self._in_flight: dict[asyncio.Future[None], None] = {}  # One future for each write, oldest first.
        self._awaited: set[asyncio.Future[None]] = set()

    async def execute(self, caller: Caller, command: KeyValueCommand) -> KeyValueResult:
        """Execute a command and return its result.

        Raises an error if the command is rejected or not executed, or if its outcome is unknown.
        """
        while self._awaited:
            await asyncio.wait([next(iter(self._awaited))], timeout=caller.seconds_left())
        end: asyncio.Future[None] = self._loop.create_future()
        self._in_flight[end] = None
        try:
            return await super().execute(caller, command)
        except OutcomeUnknownError:
            self._awaited.update(takewhile(lambda earlier: earlier is not end, self._in_flight))
            raise
        finally:
            del self._in_flight[end]
            self._awaited.discard(end)
            end.set_result(None)
