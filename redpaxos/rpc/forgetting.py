"""A client's requests that let data go: trim the log, and list and forget decrees."""

import secrets
from collections.abc import Callable, Iterator, Sequence

from redpaxos.errors import ForgottenError, NotDoneError, OutcomeUnknownError, RejectedError, UndecidedError
from redpaxos.paxos.ballot import END_SLOT, FORGOTTEN, ZERO
from redpaxos.paxos.effects import ACCEPTORS, EVERYONE, PROPOSERS
from redpaxos.paxos.messages.decrees import (
    NAME_COUNT,
    DecreesForgotten,
    DecreesPage,
    ForgetDecrees,
    ListDecrees,
    ListedDecree,
)
from redpaxos.paxos.messages.log import LogStart, TrimLog
from redpaxos.paxos.messages.wire import WireMessage
from redpaxos.paxos.values import TRIM_RELEASE
from redpaxos.rpc.connection import PAUSE_SECONDS, Connection
from redpaxos.rpc.engine import Engine
from redpaxos.rpc.futures import Reply, TimeBudget
from redpaxos.rpc.handles import RawReport, RollCall
from redpaxos.rpc.thread import ClientThread

_ATTEMPT_SECONDS = 1.0


async def trim_log(engine: Engine, before: int, timeout: float, *, is_beginning: bool = False) -> int:
    """Have the log begin at this revision, and return where it begins. With `is_beginning` it has to be empty."""
    if type(before) is not int or not 1 <= before < END_SLOT // 2:
        raise RejectedError(f"a revision must be a whole number from 1 on, found {before!r}")
    loop, connection, deadline, sent = engine.loop, engine.connection, engine.loop.now + timeout, Reply[None]()

    async def ask(revision: int, is_beginning: bool, on_sent: Callable[[], object]) -> LogStart:
        request = TrimLog(next(connection.numbers), revision, is_beginning)
        match await connection.ask(PROPOSERS, request, deadline, repeat_seconds=_ATTEMPT_SECONDS, on_sent=on_sent):
            case _, LogStart() as start:  # Only the leader answers.
                return start
        raise connection.silence("no leader answered in time")

    await engine.leaders.require_release(TRIM_RELEASE, "trimming the log", timeout)
    # The first question changes nothing. So a revision that was mistyped is rejected, even if the log is about to reach it.
    start = await ask(1, False, lambda: None)
    is_done = start.first_revision == start.end_revision == before if is_beginning else start.first_revision >= before
    if not is_done and (start.end_revision > 1 if is_beginning else before > start.end_revision):
        raise RejectedError(f"the log cannot begin at revision {before}: its next entry will have {start.end_revision}")
    try:
        while start.first_revision < before:
            start = await ask(before, is_beginning, sent.finish)
            await loop.sleep(min(deadline, loop.now + PAUSE_SECONDS))
    except NotDoneError as error:
        if not sent.done():
            raise
        raise OutcomeUnknownError(
            f"the log did not begin at revision {before} within {timeout} s, and may yet; ask again", ""
        ) from error
    return start.first_revision


def list_decrees(
    thread: ClientThread, prefix: str, find: Callable[..., object], timeout: float, release: int = TRIM_RELEASE
) -> Iterator[tuple[str, bool]]:
    """Yield each decided name in order, within `timeout` seconds, and whether it is forgotten.

    `find(name, timeout=seconds)` asks for a decree on which the acceptors differ.
    """
    budget = TimeBudget(timeout)
    thread.require_release(release, "listing decrees", timeout)
    after: str | None = ""
    while after is not None:
        pages = thread.run(
            _pages, thread.engine.connection, ListDecrees(secrets.randbits(60), prefix, after), budget.left
        )
        # Beyond the end of a full page, too few acceptors have answered.
        after = min((page.decrees[-1].name for page in pages if len(page.decrees) == NAME_COUNT), default=None)
        votes: dict[str, list[ListedDecree]] = {}
        for vote in (
            vote
            for page in pages
            for vote in page.decrees
            if vote.ballot != ZERO and (after is None or vote.name <= after)
        ):
            votes.setdefault(vote.name, []).append(vote)
        for name, found in sorted(votes.items()):
            is_forgotten = any(vote.ballot == FORGOTTEN for vote in found)
            try:
                if not is_forgotten and not (found[0].digest and found == found[:1] * len(pages)):
                    find(name, timeout=budget.left)
            except UndecidedError:
                continue
            except ForgottenError:
                is_forgotten = True
            yield name, is_forgotten
            budget.renew()


def forget_decrees(
    thread: ClientThread, names: Sequence[str], reports: list[RawReport], timeout: float | TimeBudget
) -> None:
    """Have every actor that sent one of the reports forget these decrees. All members have to be among them."""
    budget, present = timeout if isinstance(timeout, TimeBudget) else TimeBudget(timeout), RollCall(reports)
    thread.require_release(TRIM_RELEASE, "forgetting a decree", budget.left)
    if not present.voters or present.members - present.voters:
        missing = _shown(present.members - present.voters) if present.voters else "all"
        raise NotDoneError(f"every member has to be up to forget a decree, or it keeps the value; missing: {missing}")
    silent, sent = set[tuple[str, str]](), Reply[None]()

    def is_last(node: str, answer: WireMessage) -> bool:
        if isinstance(answer, DecreesForgotten):
            silent.discard((node, answer.kind))
        return not silent

    async def forget(request: ForgetDecrees, seconds: float) -> None:
        connection, deadline = thread.engine.connection, thread.engine.loop.now + seconds
        if not await connection.ask(
            EVERYONE, request, deadline, accept=is_last, repeat_seconds=_ATTEMPT_SECONDS, on_sent=sent.finish
        ):
            raise connection.silence(f"the nodes could not be asked within {budget.timeout} s")

    try:
        for begin in range(0, len(names), NAME_COUNT):
            silent.update(present.actors)
            thread.run(
                forget, ForgetDecrees(secrets.randbits(60), tuple(names[begin : begin + NAME_COUNT])), budget.left
            )
            budget.renew()
    except NotDoneError as error:
        if not sent.done():
            raise
        problem = f"no answer from {_shown({node for node, _ in silent})} within {budget.timeout} s"
        raise OutcomeUnknownError(f"{problem}: some nodes may have forgotten the value; ask again", "") from error


def _shown(nodes: set[str]) -> str:
    return ", ".join(sorted(nodes))


async def _pages(connection: Connection, request: ListDecrees, timeout: float) -> list[DecreesPage]:
    """Return the pages of a quorum of acceptors that count the same members."""
    by_members: dict[str, dict[str, DecreesPage]] = {}

    def is_last(node: str, page: WireMessage) -> bool:
        if not isinstance(page, DecreesPage):
            return False
        by_members.setdefault(page.members, {})[node] = page
        return len(by_members[page.members]) >= page.quorum_count

    match await connection.ask(
        ACCEPTORS, request, connection.loop.now + timeout, accept=is_last, repeat_seconds=_ATTEMPT_SECONDS
    ):
        case _, DecreesPage(members=members):
            return list(by_members[members].values())
    raise connection.silence(f"no quorum of acceptors answered within {timeout} s")
