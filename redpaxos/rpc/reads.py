"""Read state machines and the log. A node answers without a write.

A read changes nothing, so the client may repeat it at any node, and its outcome is never unknown. An answer that is not
`known` means that the node cannot answer now, and that the client should ask again.

A read has room in the client's window (window.py) for all its tries.
"""

import math
from collections import defaultdict
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import Literal, TypeVar

from msgspec.structs import replace

from redpaxos.errors import ForgottenError, NotDoneError, RejectedError, TrimmedError
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.machines.kv.messages import KEY_VALUE, Range, encode
from redpaxos.paxos.messages.decrees import FORGOTTEN_REASON
from redpaxos.paxos.messages.log import LogStart, ReadSlots, SlotsPage
from redpaxos.paxos.messages.reads import Answer, Read
from redpaxos.paxos.messages.wire import LogPage, ReadLog, WireMessage
from redpaxos.paxos.releases import ROOM_RELEASE
from redpaxos.rpc.connection import Connection, Heard
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.leaders import SEARCH_SECONDS, LeaderFinder, ProposerId, answers, leads
from redpaxos.rpc.loop import Work
from redpaxos.rpc.window import Guess, Room, Window

Page = TypeVar("Page", LogPage, SlotsPage)

Consistency = Literal["linearizable", "session", "stale"]
"""What the answer to a query reflects.

- "linearizable": every write that was done before the call, by any client.
- "session": everything that this client has written, read or watched before. Any node that has executed it answers.
- "stale": what one node has, which may be old.
"""

PAGE_SECONDS = 1.0
"""How long the client waits for one node's page of the log."""
# The *patience* is how long a read waits for one node. It doubles with each try.
_FIRST_PATIENCE_SECONDS = 0.25
_LAST_PATIENCE_SECONDS = 2.0
# The pause after a node has said that it cannot answer. For a watch it doubles each time.
_FIRST_PAUSE_SECONDS = 0.02
_LAST_PAUSE_SECONDS = 2.0
_WATCH_SECONDS = 2.0
"""How long a watch waits for one node. A node answers sooner than this, even if nothing has changed."""
_LEAST_ANSWER_BYTES = 1024
_UNLIMITED_ANSWER_BYTES = 256 * 1024
"""The least room for an answer that a node sends whatever its size: a page of the log, or any before ROOM_RELEASE."""
_SLOW_BYTES_PER_SECOND = 4 * 1024 * 1024
"""A read waits longer for its answer by the time that the other answers would take at this speed."""
_NO_KEYS = encode(Range("", limit=0))
"""The cheapest question, for a read that matters only because a quorum confirms it. Every release answers it."""


class Reads:
    """The reads of one client. With `only_node`, it reads the log nowhere else."""

    def __init__(self, connection: Connection, leaders: LeaderFinder, window: Window, only_node: str) -> None:
        self._connection = connection
        self._loop = connection.loop
        self._leaders = leaders
        self._window = window
        self._guesses: defaultdict[str, Guess] = defaultdict(Guess)  # By machine.
        self._watch_count = 0  # How many watches wait at nodes.
        # The questions that wait at a node for an entry, by node, group and revision. Each reply gets the answer.
        self._log_waits: dict[Hashable, Reply[Heard | None]] = {}
        self._only_node = only_node
        self._any_node = ""  # The node for reads that need no leader, while it answers.
        # Flips whenever a watch has failed: any node may be far behind, and the leader may have no room for watches.
        self._waits_at_leader = False
        # The highest revision of the log that this client was told of. Some nodes may not have it yet.
        self.told_revision = 0
        self.patience_seconds = math.inf  # A watch ends when only another cluster has answered for this long.

    async def ask(self, machine: str, question: bytes, consistency: Consistency, node: str, timeout: float) -> bytes:
        """Return the machine's answer, from `node` if that is given.

        Raises NotDoneError if no node could answer, and RejectedError if the query is not allowed.
        """
        connection = self._connection
        is_linearizable = consistency == "linearizable"
        # The node has to have executed the slots below this one: for a session, all that earlier answers reflected.
        from_slot = connection.seen_slot if consistency == "session" else 0
        read = Read(next(connection.numbers), machine, question, is_linearizable, from_slot=from_slot)
        least_bytes = _LEAST_ANSWER_BYTES if connection.release >= ROOM_RELEASE else _UNLIMITED_ANSWER_BYTES
        flow_key = node, machine, consistency  # A node may be able to answer one kind of read, and not another.
        room = Room(flow_key, len(question), self._guesses[machine], least_bytes)
        answer_bytes = None
        self._window.take(room)
        try:
            body = await self._keep_asking(room, read, node, timeout)
            answer_bytes = len(body)
            return body
        finally:
            self._window.give_back(room, answer_bytes)

    async def _keep_asking(self, room: Room, read: Read, node: str, timeout: float) -> bytes:
        """Wait for the room, and then ask one node after the other until one answers."""
        window = self._window
        loop = self._loop
        leaders = self._leaders
        needs_leader = read.linearizable and not node
        began = loop.now
        deadline = began + timeout
        patience = _FIRST_PATIENCE_SECONDS
        has_failed = False
        was_declined = False  # Whether a node has said that it cannot answer.
        delay = ""  # What the read waits for, if a node has said so.
        while loop.now < deadline:
            if room.turn is not None and not await window.wait(room, deadline):
                raise self._connection.crowding(timeout)
            leader = leaders.leader if needs_leader else None
            target = leader.node if leader is not None else node
            heard = None
            if not target:
                leader, target, heard = await self._search(read, deadline, has_failed=has_failed)
            if heard is None:
                others_bytes = window.used_bytes - room.request_bytes - room.answer_bytes
                until = min(deadline, loop.now + patience + others_bytes / _SLOW_BYTES_PER_SECOND)
                heard = await self._send(target, read, room.answer_bytes, until)
            answer = self._answer_in(heard)
            if answer is not None:
                if answer.known:
                    return answer.body
                if answer.needed_bytes:
                    window.enlarge(room, answer.needed_bytes)
                    continue
                was_declined = True
                delay = answer.delay or delay
                await loop.sleep(min(deadline, loop.now + _FIRST_PAUSE_SECONDS))
            # This node has not helped, so the next try searches again.
            leaders.doubt(leader)
            self.leave(target)
            patience = min(2 * patience, _LAST_PATIENCE_SECONDS)
            has_failed = True
        if delay:
            problem = f"no answer within {timeout} s, because {delay}"
            raise NotDoneError(f"{problem}: redpaxos status shows if it still is ({self._connection.where})")
        if was_declined:
            asked = f"node {node} could not" if node else "no node could"
            advice = "redpaxos status shows the leader, and which nodes have no state"
            raise NotDoneError(f"{asked} answer within {timeout} s: {advice} ({self._connection.where})")
        # A proposer has answered during this call, so the connection works, and only a leader is missing.
        if needs_leader and leaders.last_heard_at >= began:
            problem = f"no quorum answered within {timeout} s, though node {leaders.last_heard_node} is up"
            raise NotDoneError(f"{problem}: redpaxos status shows which nodes are down ({self._connection.where})")
        raise self._silence(f"node {node}" if node else "any node", timeout)

    async def _search(
        self, read: Read, deadline: float, *, has_failed: bool
    ) -> tuple[ProposerId | None, str, Heard | None]:
        """Return the leader if the read needs it, the node to ask, and the answer to an earlier try if that has come.

        The answer to a search comes behind all that Redis still keeps for this client. So an answer that was only slow
        arrives during the search, and is not sent twice.
        """
        late = None

        def keep(source: str, answer: WireMessage) -> None:
            nonlocal late
            if isinstance(answer, Answer) and answer.known:
                late = source, answer

        self._connection.listen(read.number, keep)
        try:
            leader = await self._leaders.find(leads, deadline) if read.linearizable else None
            # A search that finds no leader has used up the time, so nothing is sent in that case.
            target = leader.node if leader else await self._find_any(deadline, prefers_leader=has_failed)
        finally:
            self._connection.stop_listening(read.number, keep)
        return leader, target, late

    async def watch(self, machine: str, question: bytes, node: str, timeout: float) -> bytes | None:
        """Leave a query waiting at a node, and return the machine's answer; None after `timeout` seconds.

        The node answers as soon as the machine has news, and after a while also without any.
        """
        loop = self._loop
        deadline = loop.now + timeout
        pause = _FIRST_PAUSE_SECONDS
        # A repetition has the same number, so that a node answers only once.
        read = Read(next(self._connection.numbers), machine, question, linearizable=False, waits=True)
        while loop.now < deadline:
            search_until = min(deadline, loop.now + _WATCH_SECONDS)
            target = node or await self._find_any(search_until, prefers_leader=self._waits_at_leader)
            answer = await self._wait_at(target, read, deadline)
            if answer is not None and answer.known:
                return answer.body
            # A cluster of the same name with another id may have replaced this client's, as after a restore.
            other = self._connection.other_cluster
            if other is not None and loop.now - other.first_heard_at >= self.patience_seconds:
                raise self._connection.silence("the watch has ended")
            # The node has failed the watch, so the next try uses the other kind: the leader, or any node.
            if self._any_node == target:
                self._any_node = ""
                self._waits_at_leader = not self._waits_at_leader
            if answer is not None:  # The node has no room for the query.
                await loop.sleep(min(deadline, loop.now + pause * self._connection.random.uniform(0.5, 1.0)))
                pause = min(2 * pause, _LAST_PAUSE_SECONDS)
        return None

    async def _wait_at(self, node: str, read: Read, deadline: float) -> Answer | None:
        """Leave a query waiting at one node, and return its answer. Take room for an answer beyond the allowance."""
        loop = self._loop
        self._watch_count += 1
        try:
            allowance = self._window.allowance(self._watch_count)
            heard = await self._send(node, read, allowance, min(deadline, loop.now + _WATCH_SECONDS))
        finally:
            self._watch_count -= 1
        answer = self._answer_in(heard)
        while answer is not None and answer.needed_bytes:
            # Further changes may come meanwhile, so the room is for twice that answer.
            with self._room((node, "watches"), 2 * answer.needed_bytes) as room:
                await self._window.wait(room, deadline)  # At the deadline nothing is sent.
                heard = await self._send(node, read, room.answer_bytes, min(deadline, loop.now + _WATCH_SECONDS))
            answer = self._answer_in(heard)
        return answer

    def _send(self, node: str, read: Read, room_bytes: int, until: float) -> Work[Heard | None]:
        """Ask one node once. Tell it the room for the answer, if the cluster heeds that."""
        if self._connection.release >= ROOM_RELEASE:
            read = replace(read, room_bytes=room_bytes)
        return self._connection.ask(node, read, until)

    async def watch_leader(self, machine: str, question: bytes, timeout: float) -> bytes | None:
        """Leave a query waiting at the leader, once, and return the answer; None if there is none.

        Rival clients, such as the workers of a queue, all wait at the leader, so that it can wake just one of them.
        """
        leader = self._leaders.leader
        until = self._loop.now + min(timeout, _WATCH_SECONDS)
        node = leader.node if leader else await self._find_any(until, prefers_leader=True)
        read = Read(next(self._connection.numbers), machine, question, linearizable=False, waits=True)
        answer = None
        try:
            heard = await self._connection.ask(node, read, until)
            answer = self._answer_in(heard)
        finally:
            if answer is None and node:
                # An empty query with the same number replaces this one, so that the node wakes a rival instead.
                self._connection.send(node, LOG, Read(read.number, machine, b"", linearizable=False, waits=True))
        if answer is None:
            return None
        if answer.known:
            return answer.body
        await self._loop.sleep(until)  # The node has no room for the query, and the caller would ask again at once.
        return None

    async def read_page(
        self, group: str, question: ReadLog | ReadSlots, kind: type[Page], node: str, timeout: float
    ) -> tuple[str, Page]:
        """Return a page of the log, and the node that sent it: the named one, or any. That node may be behind.

        Raises NotDoneError if none answers.
        """
        deadline = self._loop.now + timeout
        with self._room((node, "pages"), _UNLIMITED_ANSWER_BYTES) as room:
            if not await self._window.wait(room, deadline):
                raise self._connection.crowding(timeout)
            while self._loop.now < deadline:
                source = node or self._only_node or await self._find_any(deadline)
                page = await self.await_page(source, group, question, min(deadline - self._loop.now, PAGE_SECONDS))
                if isinstance(page, kind):
                    return source, page
                self.leave(source)
        raise self._silence(f"node {node}" if node else "any node with the log", timeout)

    async def confirmed_page(
        self, question: ReadLog | ReadSlots, node: str, timeout: float
    ) -> LogPage | SlotsPage | LogStart | None:
        """Return the answer of a node that has executed every slot that was chosen before this call.

        That node is the named one, or the leader. Returns None if no quorum confirms it in time.
        """
        loop = self._loop
        deadline = loop.now + timeout
        node = node or self._only_node
        patience = _FIRST_PATIENCE_SECONDS
        while loop.now < deadline:
            leader = None
            if not node:
                leader = self._leaders.leader or await self._leaders.find(leads, deadline)
            # A search that finds no leader has used up the time, so nothing is sent in that case.
            target = leader.node if leader is not None else node
            page = await self._page_after_read(target, question, patience, deadline)
            if isinstance(page, LogPage | SlotsPage | LogStart):
                return page
            self._leaders.doubt(leader)
            await loop.sleep(min(deadline, loop.now + _FIRST_PAUSE_SECONDS))
            patience = min(2 * patience, _LAST_PATIENCE_SECONDS)
        if self._connection.other_cluster is not None:
            raise self._silence("a quorum", timeout)
        return None

    async def _page_after_read(
        self, node: str, question: ReadLog | ReadSlots, patience: float, deadline: float
    ) -> WireMessage | None:
        """Ask one node once for a linearizable read, and then for the page. Return None if either fails."""
        connection = self._connection
        incarnations = []

        def note_incarnation(*_: object) -> bool:
            incarnations.append(connection.heard_incarnation)
            return True

        async def ask(message: WireMessage) -> WireMessage | None:
            until = min(deadline, self._loop.now + patience)
            heard = await connection.ask(node, message, until, accept=note_incarnation)
            return heard[1] if heard is not None else None

        answer = await ask(Read(next(connection.numbers), KEY_VALUE, _NO_KEYS, linearizable=True))
        # A node without a key-value store says so in the body, but also only after the quorum's confirmation.
        is_confirmed = isinstance(answer, Answer) and (answer.known or bool(answer.body))
        if not is_confirmed:
            return None
        # With a number of its own, the question cannot get a late answer to an earlier try.
        with self._room((node, "pages"), _UNLIMITED_ANSWER_BYTES) as room:
            await self._window.wait(room, deadline)  # At the deadline nothing is sent.
            page = await ask(replace(question, number=next(connection.numbers)))
        # Learned slots are not synced, so a node that has restarted between its two answers may have lost some.
        has_restarted = incarnations[0] != incarnations[-1]
        return None if has_restarted else page

    async def await_page(
        self, node: str, group: str, question: ReadLog | ReadSlots, timeout: float
    ) -> WireMessage | None:
        """Ask one node once, and return its page, or None if there is none in time."""
        until = self._loop.now + timeout
        if isinstance(question, ReadLog) and question.waits:
            heard = await self._await_entry(node, group, question, until)
        else:
            heard = await self._connection.ask(node, question, until, group=group)
        match heard:
            case None:
                return None
            case _, LogStart(first_revision=first):  # The node no longer has what was asked for.
                raise TrimmedError(first) if group == LOG else ForgottenError(FORGOTTEN_REASON)
            case _, page:
                entries = page.entries if isinstance(page, LogPage) else ()
                if group == LOG and entries:
                    self.told_revision = max(self.told_revision, entries[-1].revision)
                return page

    async def _await_entry(self, node: str, group: str, question: ReadLog, until: float) -> Heard | None:
        """Leave a question waiting at a node, or share the answer to an equal one.

        Such a question takes no room, because it may wait for long. So a new entry must come only once, however many
        callers follow the log.
        """
        key = node, group, question.first_revision
        while (shared := self._log_waits.get(key)) is not None:
            if not await self._loop.wait(shared, until):
                return None
            if (heard := shared.take()) is not None:
                return heard
        shared = Reply()
        self._log_waits[key] = shared
        heard = None
        try:
            heard = await self._connection.ask(node, question, until, group=group)
        finally:
            del self._log_waits[key]
            shared.finish(heard)
        return heard

    def leave(self, node: str) -> None:
        """Let the next read look for a node again, because this one has not helped."""
        if self._any_node == node:
            self._any_node = ""

    async def leave_for_leader(self, node: str) -> None:
        """Let the next reads go to the leader, because this node stays behind, and may again be the first to answer."""
        self.leave(node)
        await self._find_any(self._loop.now + SEARCH_SECONDS, prefers_leader=True)

    async def _find_any(self, deadline: float, *, prefers_leader: bool = False) -> str:
        """Return the node for reads that need no leader; empty if no node has answered by the deadline.

        A search takes the first node that answers. That node may be far behind, which a leader never is, so a caller
        whose read has failed `prefers_leader`.
        """
        wanted = leads if prefers_leader else answers
        while not self._any_node and self._loop.now < deadline:
            found = await self._leaders.search(wanted, min(deadline, self._loop.now + SEARCH_SECONDS), answers)
            if found is not None:
                self._any_node = found.node
        return self._any_node

    @contextmanager
    def _room(self, flow_key: Hashable, answer_bytes: int) -> Iterator[Room]:
        """Ask for room for an answer of this size, and give it back at the end."""
        room = Room(flow_key, 0, Guess(answer_bytes))
        self._window.take(room)
        try:
            yield room
        finally:
            self._window.give_back(room)

    def _answer_in(self, heard: Heard | None) -> Answer | None:
        """Return a node's answer, if there is one. Raises RejectedError if it says why no node can answer."""
        if heard is None:
            return None
        _, answer = heard
        if not isinstance(answer, Answer):
            return None
        if answer.known:
            # The answer reflects the slots below `end_slot`. A later read with "session" must reflect them too.
            self._connection.seen_slot = max(self._connection.seen_slot, answer.end_slot)
        elif answer.body:  # An answer that is not `known` has a body only to say why the query is refused for good.
            raise RejectedError(answer.body.decode(errors="replace"))
        return answer

    def _silence(self, asked: str, timeout: float) -> NotDoneError:
        return self._connection.silence(f"no answer from {asked} within {timeout} s")
