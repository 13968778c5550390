"""Limit the bytes that a client has under way: its requests, and the answers that they will bring.

Redis keeps what a client has not read yet, and cuts the client off if that is too much. So a request first takes *room*
in the window, for itself and for its answer, and keeps the room until it ends. Renewals of sessions need none.

- The size of an answer is not known beforehand, so the room has a *guess*. A node keeps a larger answer to a read back
  and names its size; the client then takes that much room and asks again.
- A *flow* is a row of requests that wait for room in order: the operations of one session, or the reads of one kind.
  Flows take turns, so a thousand reads do not delay an unlock.
- A flow that has no room at all may *overdraw* the window with one request. So a request of any size is sent, and a
  flow whose node is away does not stop the others.
- A watch may wait for long, so it takes room only to fetch a large answer. Small answers have an *allowance*.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable
from functools import partial
from typing import Protocol

from msgspec import Struct

from redpaxos.rpc.futures import Reply
from redpaxos.rpc.loop import Loop

FIRST_GUESS_BYTES = 512 * 1024
"""The guess before any answer has come. The window then has room for a few values of the largest size."""
_LEAST_ALLOWANCE_BYTES = 256
"""Enough for the answer that nothing has changed."""


class RequestFlow(Protocol):
    """Requests that wait for room in order."""

    def take_turn(self) -> bool:
        """Send the waiting requests that fit, and return whether others still wait for room."""


class Guess:
    """How large the next answer of some kind may be."""

    def __init__(self, size_bytes: int = FIRST_GUESS_BYTES) -> None:
        self.size_bytes = size_bytes

    def learn(self, answer_bytes: int, *, is_crowded: bool) -> None:
        """Rise above a larger answer at once. Shrink slowly, and only while the guess makes other requests wait.

        So a client that has made lone calls for hours still begins a sudden burst with care.
        """
        kept_bytes = self.size_bytes * 7 // 8 if is_crowded else self.size_bytes
        self.size_bytes = max(kept_bytes, answer_bytes * 5 // 4)


class Room(Struct, eq=False):
    """The room of a request that a task sends. The answer gets as much as the `guess`, and at least `least_bytes`."""

    flow_key: Hashable  # Requests with the same key form a flow.
    request_bytes: int
    guess: Guess
    least_bytes: int = 0
    answer_bytes: int = 0  # The room for the answer, once it is taken.
    turn: Reply[None] | None = None  # While the request waits for its room; is finished when that is taken.


class Window:
    """The room of one client.

    A task calls take(), and in a `finally` give_back(). A session is a flow by itself, and changes `used_bytes`.
    """

    def __init__(self, loop: Loop, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self.turns: dict[RequestFlow, None] = {}  # The flows that wait for room; the first one has its turn.
        self._loop = loop
        self._is_offer_due = False
        # Of the flows of tasks, by their keys: how many requests have room, if any, and those that wait, if any.
        self._taken_counts: dict[Hashable, int] = {}
        self._queues: dict[Hashable, _RoomQueue] = {}

    @property
    def may_overdraw(self) -> bool:
        """Whether a flow that has no room may send one request, whatever its size."""
        return self.used_bytes < 2 * self.limit_bytes

    def free_bytes(self, flow: RequestFlow) -> int:
        """Return how much room this flow may take now, which is none while it is another flow's turn."""
        has_turn = next(iter(self.turns), flow) is flow
        return self.limit_bytes - self.used_bytes if has_turn else 0

    def allowance(self, watch_count: int) -> int:
        """Return how large an answer a watch may get without room, if it is the last of so many that wait.

        The allowances of 10,000 watches add up to about one window.
        """
        return max(self.limit_bytes // 16 // watch_count, _LEAST_ALLOWANCE_BYTES)

    # ---- the requests of tasks ---------------------------------------------------------------------------------------

    def take(self, room: Room) -> None:
        """Give a request its room, or a place among those that wait for it."""
        key = room.flow_key
        answer_bytes = max(room.guess.size_bytes, room.least_bytes)
        used_bytes = self.used_bytes + room.request_bytes + answer_bytes
        if not self.turns and used_bytes <= self.limit_bytes:
            # No request waits, which is the usual case.
            room.answer_bytes = answer_bytes
            self.used_bytes = used_bytes
            self._taken_counts[key] = self._taken_counts.get(key, 0) + 1
        else:
            self._queue_up(room).take_turn()

    async def wait(self, room: Room, deadline: float) -> bool:
        """Wait until the request has its room, and return True; False at the deadline."""
        return room.turn is None or await self._loop.wait(room.turn, deadline)

    def give_back(self, room: Room, answer_bytes: int | None = None) -> None:
        """Free the room of a request, or its place among those that wait. Its answer's size improves the guess."""
        key = room.flow_key
        if answer_bytes is not None:
            room.guess.learn(answer_bytes, is_crowded=key in self._queues)
        if room.turn is None:
            self.used_bytes -= room.request_bytes + room.answer_bytes
            self._taken_counts[key] -= 1
            if not self._taken_counts[key]:
                del self._taken_counts[key]
        else:
            del self._queues[key].rooms[room]
        if self.turns:
            self.offer_soon()

    def enlarge(self, room: Room, answer_bytes: int) -> None:
        """Give the room back, and ask for enough for an answer of this size, ahead of the flow's other requests."""
        self.give_back(room, answer_bytes)
        room.least_bytes = answer_bytes * 5 // 4  # The answer may grow meanwhile.
        queue = self._queue_up(room)
        queue.rooms.move_to_end(room, last=False)
        queue.take_turn()

    def _queue_up(self, room: Room) -> "_RoomQueue":
        """Let a request wait behind the others of its flow."""
        key = room.flow_key
        if key not in self._queues:
            self._queues[key] = _RoomQueue(partial(self._serve, key))
        room.turn = Reply()
        self._queues[key].rooms[room] = None
        return self._queues[key]

    def _serve(self, key: Hashable) -> bool:
        """Give room to the waiting requests of one flow that fit, and return whether others still wait."""
        queue = self._queues[key]
        free_bytes = self.free_bytes(queue)
        while queue.rooms:
            room = next(iter(queue.rooms))
            room.answer_bytes = max(room.guess.size_bytes, room.least_bytes)
            size_bytes = room.request_bytes + room.answer_bytes
            fits = size_bytes <= free_bytes or (key not in self._taken_counts and self.may_overdraw)
            if not fits:
                self.await_turn(queue)
                return True
            del queue.rooms[room]
            free_bytes -= size_bytes
            self._grant(room)
            self.end_turn(queue)
        del self._queues[key]
        self.end_turn(queue)
        return False

    def _grant(self, room: Room) -> None:
        """Count the room of a request that has waited, and wake its task."""
        assert room.turn is not None
        self.used_bytes += room.request_bytes + room.answer_bytes
        self._taken_counts[room.flow_key] = self._taken_counts.get(room.flow_key, 0) + 1
        room.turn.finish()
        room.turn = None

    # ---- taking turns ------------------------------------------------------------------------------------------------

    def await_turn(self, flow: RequestFlow) -> None:
        """Have the flow's take_turn() called whenever there may be room, until it waits no more."""
        if flow not in self.turns:
            self.turns[flow] = None
            self.offer_soon()

    def end_turn(self, flow: RequestFlow) -> None:
        """Let the next flow have its turn, because this one has taken room or needs none."""
        if flow in self.turns:
            del self.turns[flow]
            self.offer_soon()

    def offer_soon(self) -> None:
        """Offer the free room to the flows that wait, later in this pass."""
        if not self._is_offer_due:
            self._is_offer_due = True
            self._loop.soon(self._offer)

    def _offer(self) -> None:
        self._is_offer_due = False
        for flow in list(self.turns):
            if not flow.take_turn():
                self.end_turn(flow)


class _RoomQueue:
    """A flow of tasks, while some of its requests wait for room."""

    def __init__(self, serve: Callable[[], bool]) -> None:
        self.rooms: OrderedDict[Room, None] = OrderedDict()
        self._serve = serve

    def take_turn(self) -> bool:
        """Give room to the requests that fit, and return whether others still wait."""
        return self._serve()
