"""Makes the answers to queries and watches, and limits how many bytes of them one cycle of the actor sends."""

from collections.abc import Callable

from redpaxos.paxos.effects import NOTHING, Effects, Send
from redpaxos.paxos.machines.raised import Raised
from redpaxos.paxos.messages.codec import FRAME_BYTES
from redpaxos.paxos.messages.reads import Answer, Read
from redpaxos.paxos.replica.executor import Executor

_BODY_BYTES = FRAME_BYTES - 1024
"""A larger answer does not fit into a frame."""
_CYCLE_BYTES = 512 * 1024  # Of answers in one cycle; with more, heartbeats would be late.
QUERY_BYTES = 256
"""The approximate size of a query without its text, and of an answer without its body."""

Caller = tuple[str, int]
"""A client, and the number of its query."""


class Answers:
    """Asks the machines of one replica, and counts the answers of the current cycle."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        # The size of this cycle's answers. The query handler resets it at the end of the cycle.
        self.sent_bytes = 0

    @property
    def has_room(self) -> bool:
        """Whether this cycle may send more answers."""
        return self.sent_bytes < _CYCLE_BYTES

    def send(self, client: str, answer: Answer, room_bytes: int = 0) -> Send:
        """Count an answer, and return the effect that sends it, or its size if the client has no room for it."""
        self.sent_bytes += QUERY_BYTES + len(answer.body)
        return Send(client, fitted(answer, room_bytes))

    def ask_machine(self, number: int, ask: Callable[[], bytes]) -> Answer:
        """Return a machine's answer, or its error; a query changes nothing, so an error concerns only its client."""
        try:
            body = ask()
        except BaseException as error:
            # The machine is a user's code, and even its SystemExit must not stop the node. failed() lets Ctrl-C pass.
            return failed(number, error)
        return answer_with(number, body, self._executor.end_slot)


def answer_with(number: int, body: object, end_slot: int) -> Answer:
    """Return the answer that has this body, or an error if no frame can carry the body."""
    if not isinstance(body, bytes) or len(body) > _BODY_BYTES:
        return failed(number, ValueError(f"an answer of at most {_BODY_BYTES} bytes was expected"))
    return Answer(number, known=True, body=body, end_slot=end_slot)


def fitted(answer: Answer, room_bytes: int) -> Answer:
    """Return the answer, or only its size if that exceeds the client's room. 0 stands for any size."""
    if answer.known and 0 < room_bytes < len(answer.body):
        return Answer(answer.number, known=False, body=b"", needed_bytes=len(answer.body))
    return answer


def failed(number: int, error: BaseException) -> Answer:
    """Return the answer for a query that no replica's machine can answer."""
    # An interrupt comes from the operator, and is no failure of the machine.
    if isinstance(error, KeyboardInterrupt):
        raise error
    return Answer(number, known=False, body=f"the state machine cannot answer: {Raised.of(error)}".encode())


def cannot_answer(callers: list[Caller]) -> Effects:
    """Tell the clients that this node cannot answer, but another one may."""
    if not callers:
        return NOTHING
    return Effects(send=tuple(Send(source, Answer(number, known=False, body=b"")) for source, number in callers))


def no_such_machine(read: Read) -> Answer:
    """Return the answer for a query to an unknown machine: no other node has it either."""
    return Answer(read.number, known=False, body=f"no state machine is called {read.machine!r}".encode())
