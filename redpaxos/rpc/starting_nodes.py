"""Keep the short wait of a starting node (paxos/replica/erasure_barrier.py) from using up the timeout of a read."""

from collections.abc import Callable
from typing import TypeVar

import msgspec
from msgspec import Struct

from redpaxos.errors import NotDoneError
from redpaxos.paxos.effects import EVERYONE
from redpaxos.paxos.messages.wire import AskReport, Report, WireMessage
from redpaxos.rpc.connection import Connection
from redpaxos.rpc.loop import Work

T = TypeVar("T")

# The nodes are asked at most this long before the timeout, so a prompt read costs no further message.
_ASK_SECONDS = 1.0


class _Report(Struct):
    """The part of a status report that announces the wait."""

    read_delay_seconds: float = 0.0


async def outlast_start(connection: Connection, node: str, read: Callable[[float], Work[T]], timeout: float) -> T:
    """Return the result of `read(timeout)`. If it times out while `node` or any node is starting, repeat it once."""
    loop = connection.loop
    deadline = loop.now + timeout
    delay_seconds = 0.0

    def is_starting(source: str, message: WireMessage) -> bool:
        nonlocal delay_seconds
        if isinstance(message, Report) and (not node or node == source):
            delay_seconds = msgspec.json.decode(message.json, type=_Report).read_delay_seconds
        return delay_seconds > 0

    async def ask_nodes() -> None:
        await loop.sleep(deadline - min(timeout / 2, _ASK_SECONDS))
        await connection.ask(node or EVERYONE, AskReport(), deadline, accept=is_starting)

    asking = loop.start(ask_nodes())
    try:
        return await read(timeout)
    except NotDoneError:
        if not delay_seconds or loop.is_closed:
            raise
    finally:
        loop.cancel(asking)
    return await read(round(delay_seconds + timeout, 3))
