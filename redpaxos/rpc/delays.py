"""Send requests about delayed values to the leader (replica/requests/delays.py)."""

from collections.abc import Sequence
from typing import cast

from msgspec.structs import replace

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.protocol.effects import PROPOSERS
from redpaxos.protocol.messages.log import CheckDelays, Delay, DelayMany, DelaysChecked, DelayStatus
from redpaxos.protocol.messages.wire import WireMessage
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.refusals import rejected_error, why_unknown

_REPEAT_SECONDS = 0.5


async def ask(engine: Engine, request: Delay, seconds: float) -> DelayStatus:
    """Repeat a request until a leader has answered it. Raises RejectedError or OutcomeUnknownError."""
    (answer,) = await ask_in_order(engine, [request], seconds)
    return accepted(engine, request, answer, seconds)


async def ask_together(engine: Engine, requests: Sequence[Delay], seconds: float) -> list[DelayStatus]:
    """Send independent requests concurrently, in messages that every release since 15 knows. Raises as ask() does."""
    others = [engine.loop.start(ask(engine, request, seconds)) for request in requests[1:]]
    try:
        first = await ask(engine, requests[0], seconds)
        for task in others:
            await engine.loop.wait(task)
        return [first, *[task.take() for task in others]]
    finally:
        for task in others:
            engine.loop.cancel(task)


async def ask_in_order(engine: Engine, requests: Sequence[Delay], seconds: float) -> list[DelayStatus | None]:
    """Send requests in one message, and return the answer to each, or None if it has none in time.

    Several requests need DELAY_MANY_RELEASE. Raises OutcomeUnknownError if the client is closed.
    """
    connection = engine.connection
    numbered = [replace(request, number=next(connection.numbers)) for request in requests]
    answers: dict[int, DelayStatus] = {}

    def note(source: str, message: WireMessage) -> None:
        answer = cast(DelayStatus, message)
        answers.setdefault(answer.number, answer)

    for request in numbered:
        connection.listen(request.number, note)
    deadline = engine.loop.now + seconds
    outbox = engine.delay_outbox
    outbox.open_count += 1
    try:
        if len(numbered) == 1 and seconds > _REPEAT_SECONDS and outbox.offer(numbered[0]):
            await connection.ask("", numbered[0], engine.loop.now + _REPEAT_SECONDS)  # This only listens.
        while missing := tuple([each for each in numbered if each.number not in answers]):
            message = missing[0] if len(missing) == 1 else DelayMany(missing[-1].number, missing)
            if await connection.ask(PROPOSERS, message, deadline, repeat_seconds=_REPEAT_SECONDS) is None:
                break
    except NotDoneError as error:  # The client was closed, perhaps after it had sent the requests.
        raise _unknown(engine, requests[0], str(error)) from error
    finally:
        outbox.open_count -= 1
        for request in numbered:
            connection.stop_listening(request.number, note)
    return [answers.get(request.number) for request in numbered]


def accepted(engine: Engine, request: Delay, answer: DelayStatus | None, seconds: float) -> DelayStatus:
    """Return an answer that is no refusal. Otherwise raise RejectedError or OutcomeUnknownError."""
    if answer is None:
        raise _unknown(engine, request, f"no answer within {seconds} s")
    if cause := why_unknown(answer.reason):
        raise engine.connection.unknown_outcome(cause, request.id)
    if answer.reason:
        raise rejected_error(answer.reason, answer.status)
    return answer


async def check(
    engine: Engine, requests: Sequence[Delay], seconds: float, repeat_seconds: float = _REPEAT_SECONDS
) -> DelaysChecked:
    """Ask the leader for its time, and how many leading requests it would accept. Raises NotDoneError."""
    connection = engine.connection
    message = CheckDelays(next(connection.numbers), tuple(requests))
    response = await connection.ask(PROPOSERS, message, engine.loop.now + seconds, repeat_seconds=repeat_seconds)
    if response is None:
        raise connection.silence(f"no leader answered within {seconds} s")
    return cast(DelaysChecked, response[1])


def _unknown(engine: Engine, request: Delay, problem: str) -> OutcomeUnknownError:
    return engine.connection.unknown_outcome(f"{problem}: it is safe to retry with the id {request.id!r}", request.id)
