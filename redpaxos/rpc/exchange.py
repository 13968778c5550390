"""Request one large response, in attempts that share the request's number."""

from collections.abc import Callable
from typing import Self

from redpaxos.protocol.messages.wire import WireMessage
from redpaxos.protocol.retry import Latency, RetryTimeout
from redpaxos.rpc.connection import Connection, Listener, Response, topic_of


class Exchange:
    """Keeps a response that arrives between two attempts, and adapts their timeout to the link.

    On a slow link that is when a page arrives, because the search for the next node is answered only behind it.
    """

    def __init__(
        self,
        connection: Connection,
        group: str,
        request: WireMessage,
        timeout: RetryTimeout,
        is_wanted: Callable[[WireMessage], bool],
    ) -> None:
        self._connection = connection
        self._group = group
        self._request = request
        self._timeout = timeout
        self._is_wanted = is_wanted
        self._topic = topic_of(group, request)
        self._response: Response | None = None

    def __enter__(self) -> Self:
        self._connection.listen(self._topic, self._receive)
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.stop_listening(self._topic, self._receive)

    async def attempt(self, node: str, deadline: float, usual_seconds: float) -> Response | None:
        """Return the wanted response if it has arrived. Otherwise ask this node once, and return its response."""
        if self._response is not None:
            return self._response
        now = self._connection.loop.now
        until = min(deadline, now + self._timeout.sent(now, usual_seconds))
        return await self._connection.ask(node, self._request, until, group=self._group)

    def _receive(self, source: str, message: WireMessage) -> None:
        if self._is_wanted(message):
            self._response = source, message
            self._timeout.answered(self._connection.loop.now)


class TimedRequests:
    """Numbers the attempts of a call that cannot use a late response, and times the responses until it is closed."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._latency = Latency()
        self._listeners: dict[int, Listener] = {}

    @property
    def timeout_seconds(self) -> float:
        """The wait that the earlier attempts would have needed, or 0 unless their responses were repeatedly late."""
        return self._latency.timeout(self._connection.loop.now)

    def next_number(self) -> int:
        """Return the number of a request that is about to be sent."""
        loop = self._connection.loop
        sent_at = loop.now
        number = next(self._connection.numbers)
        self._listeners[number] = lambda *_: self._latency.observe(sent_at, sent_at, loop.now)
        self._connection.listen(number, self._listeners[number])
        return number

    def close(self) -> None:
        """Stop listening."""
        for number, listener in self._listeners.items():
            self._connection.stop_listening(number, listener)
