"""Wipe erased values from the nodes' files."""

import secrets
from collections.abc import Callable
from contextlib import suppress

from redpaxos.client.erasing import send_erasure
from redpaxos.errors import NotDoneError, RedpaxosError
from redpaxos.paxos.ballot import END_SLOT
from redpaxos.paxos.effects import EVERYONE
from redpaxos.paxos.messages.wipes import WipeProgress, WipeStores
from redpaxos.paxos.messages.wire import WireMessage
from redpaxos.paxos.releases import ERASE_RELEASE
from redpaxos.rpc.handles import RollCall
from redpaxos.rpc.leaders import leads
from redpaxos.rpc.log_reader import LogReader
from redpaxos.rpc.thread import ClientThread

_POLL_SECONDS = 0.25
_ROLL_CALL_SECONDS = 3.0


def wipe(thread: ClientThread, log_reader: LogReader, timeout: float, *, skip_absent: bool) -> list[str]:
    """Have all stores clean their rows, and then one node after another rebuild its files. Return those nodes."""
    short = min(timeout, 30.0)
    thread.require_release(ERASE_RELEASE, "wiping", short)
    engine = thread.engine
    end_slot = log_reader.end_slot(node="", needs_quorum=True, timeout=short)
    # A store cannot repair its last row if that row is truncated, so one more slot must follow.
    thread.run(send_erasure, engine, (), short)
    present = RollCall()
    present.gather(thread, _ROLL_CALL_SECONDS)
    stores = {(node, "acceptor" if kind == "acceptor" else "log") for node, kind in present.actors}
    nodes = sorted({node for node, _ in stores})
    number = secrets.randbits(60)

    async def until(is_done: Callable[[str, WipeProgress], bool], request: WipeStores) -> list[WipeProgress]:
        done: dict[tuple[str, str], WipeProgress] = {}

        def is_last(node: str, answer: WireMessage) -> bool:
            if isinstance(answer, WipeProgress) and is_done(node, answer):
                done[node, answer.store] = answer
            return stores <= done.keys()

        deadline = engine.loop.now + timeout
        if not await engine.connection.ask(EVERYONE, request, deadline, accept=is_last, repeat_seconds=_POLL_SECONDS):
            missing = ", ".join(sorted({node for node, _ in stores - done.keys()}))
            raise NotDoneError(f"the wipe is incomplete: {missing} did not finish within {timeout} s; run it again")
        return list(done.values())

    # No log reaches END_SLOT, so this request changes nothing.
    answers = thread.run(until, lambda *_: True, WipeStores(number, END_SLOT))
    absent = sorted({node for answer in answers for node in answer.nodes}.difference(nodes))
    if absent and not skip_absent:
        raise NotDoneError(f"{', '.join(absent)} would keep the erased values: start them, or skip absent nodes")
    for node in nodes:
        # Once all rows are clean, no repair can bring a value back. This also shows that the other nodes are running.
        thread.run(until, lambda _, answer: answer.is_clean, WipeStores(number, end_slot))
        leader = thread.run(engine.leaders.find, leads, engine.loop.now + short)
        others = [name for name, kind in sorted(present.actors) if kind == "proposer" and name != node]
        if leader is not None and leader.node == node and others:
            with suppress(RedpaxosError):
                thread.run(engine.leaders.transfer, others[0], short)
        request = WipeStores(number, end_slot, node)
        answers = thread.run(until, lambda name, answer: name != node or answer.is_rebuilt, request)
        if problem := max(answer.problem for answer in answers):
            raise NotDoneError(f"the wipe is incomplete: {node} {problem}")
    return nodes
