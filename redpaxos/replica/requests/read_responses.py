"""Builds the responses to queries and watches, and limits the bytes sent per event loop iteration."""

from collections.abc import Callable

from redpaxos.machines.raised import Raised
from redpaxos.protocol.effects import NOTHING, Effects, Send
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.messages.keys import KEY_VALUE, NO_KEYS
from redpaxos.protocol.messages.reads import RESTORING, Answer, Read
from redpaxos.replica.execution.executor import Executor

_BODY_BYTES = FRAME_BYTES - 1024
"""A larger response does not fit in a frame."""
_CYCLE_BYTES = 512 * 1024  # The response limit per cycle. More would delay heartbeats.
QUERY_BYTES = 256
"""The approximate overhead of a query or a response, excluding its payload."""

Caller = tuple[str, int]
"""A client, and the number of its query."""


class Answers:
    """Queries the machines of one replica, and tracks the size of the responses in this event loop iteration."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        # The size of this cycle's responses. The query handler resets it at the end of the cycle.
        self.sent_bytes = 0

    @property
    def has_room(self) -> bool:
        """Whether more responses may be sent in this event loop iteration."""
        return self.sent_bytes < _CYCLE_BYTES

    def send(self, client: str, answer: Answer, room_bytes: int = 0) -> Send:
        """Count a response and return its Send effect. A response larger than `room_bytes` is replaced by its size."""
        self.sent_bytes += QUERY_BYTES + len(answer.body)
        return Send(client, fitted(answer, room_bytes))

    def ask_machine(self, number: int, ask: Callable[[], bytes]) -> Answer:
        """Return a machine's result or error. A query changes nothing, so an error affects only its client."""
        try:
            body = ask()
        except BaseException as error:
            # The machine is user code, and even SystemExit must not stop the node. failed() re-raises Ctrl-C.
            return failed(number, error)
        return answer_with(number, body, self._executor.end_slot)


def answer_with(number: int, body: object, end_slot: int) -> Answer:
    """Return a response with this body, or an error response if the body does not fit in a frame."""
    if not isinstance(body, bytes) or len(body) > _BODY_BYTES:
        return failed(number, ValueError(f"an answer of at most {_BODY_BYTES} bytes was expected"))
    return Answer(number, known=True, body=body, end_slot=end_slot)


def fitted(answer: Answer, room_bytes: int) -> Answer:
    """Return the response, or only its size if it exceeds the client's limit. A limit of 0 means unlimited."""
    if answer.known and 0 < room_bytes < len(answer.body):
        return Answer(answer.number, known=False, body=b"", needed_bytes=len(answer.body))
    return answer


def failed(number: int, error: BaseException) -> Answer:
    """Return the error response for a query that would fail on every replica."""
    # An interrupt comes from the operator, and is not a machine failure.
    if isinstance(error, KeyboardInterrupt):
        raise error
    return Answer(number, known=False, body=f"the state machine cannot answer: {Raised.of(error)}".encode())


def cannot_answer(callers: list[Caller]) -> Effects:
    """Notify the clients that this node cannot serve their queries, but another node may."""
    if not callers:
        return NOTHING
    return Effects(send=tuple(Send(source, Answer(number, known=False, body=b"")) for source, number in callers))


def during_restore(client: str, number: int) -> Send:
    """Return the response to a query or a watch that would see a partly restored backup. Its client retries."""
    return Send(client, Answer(number, known=False, body=b"", delay=RESTORING))


def is_probe(read: Read) -> bool:
    """Return whether a read only checks for a leader and a quorum, as health checks and a resumed restore do."""
    return read.machine == KEY_VALUE and read.question == NO_KEYS


def no_such_machine(read: Read) -> Answer:
    """Return the error response for a query to an unknown machine. No other node has that machine either."""
    return Answer(read.number, known=False, body=f"no state machine is called {read.machine!r}".encode())
