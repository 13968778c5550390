"""Request the next page of the log while the caller processes the current one."""

from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.wire import LogPage, ReadLog
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.loop import Work


class ReadAhead:
    """The pages of one read of the log, from `node` if given. At most one page is requested early."""

    def __init__(self, engine: Engine, node: str) -> None:
        self._engine = engine
        self._node = node
        self._early: dict[int, Reply[tuple[str, LogPage]]] = {}  # The task that reads that page, by its revision.

    async def read(self, revision: int, timeout: float) -> tuple[str, LogPage]:
        """Return the page at this revision and its node, as Reads.read_page() does."""
        loop = self._engine.loop
        began = loop.now
        early = self._early.get(revision)
        self._early.clear()
        # The error of an early request may be outdated, so that request is repeated.
        if early is not None and await loop.wait(early, began + timeout) and early.outcomes[0][1] is None:
            source, page = early.take()
        else:
            source, page = await self._request(revision, max(0.0, round(timeout - (loop.now - began), 3)))
        following = page.entries[-1].revision + 1 if page.entries else page.end_revision
        if following < page.end_revision:
            # The short timeout also ends the task if the caller abandons its read.
            self._early[following] = loop.start(self._request(following, self._engine.reads.page_seconds))
        return source, page

    def _request(self, revision: int, timeout: float) -> Work[tuple[str, LogPage]]:
        request = ReadLog(next(self._engine.connection.numbers), revision)
        return self._engine.reads.read_page(LOG, request, LogPage, self._node, timeout)
