"""Limit the bytes that a client has in flight: its requests, and their expected responses.

Redis buffers what a client has not read yet, and disconnects the client if the buffer grows too large. A request
therefore reserves space in the window for itself and its response, and holds this *reservation* until it finishes.
Keep-alives need no reservation.

- The size of a response is not known in advance, so a reservation uses an estimate. If a read's response is larger,
  the node withholds it and reports its size; the client then reserves that much and retries.
- A *flow* is a FIFO queue of requests that wait for space: the operations of one session, or the reads of one kind.
  Flows take turns, so a thousand reads do not delay an unlock.
- A flow that holds no space may *overdraw* the window with one request. Thus a request of any size can be sent, and
  a flow whose node is down does not block the others.
- A watch may wait a long time, so it reserves space only to fetch a large response. Responses up to an *allowance*
  need no reservation.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable
from functools import partial
from typing import Protocol

from msgspec import Struct

from redpaxos.rpc.futures import Reply
from redpaxos.rpc.loop import Loop

FIRST_ESTIMATE_BYTES = 512 * 1024
"""The estimate before any response has arrived. The window then fits a few values of the maximum size."""
_MIN_ALLOWANCE_BYTES = 256
"""Enough for a response that reports no changes."""


class RequestFlow(Protocol):
    """A FIFO queue of requests that wait for window space."""

    def take_turn(self) -> bool:
        """Send the waiting requests that fit, and return whether others are still waiting."""


class SizeEstimate:
    """An estimate of the size of the next response of some kind."""

    def __init__(self, size_bytes: int = FIRST_ESTIMATE_BYTES) -> None:
        self.size_bytes = size_bytes

    def learn(self, answer_bytes: int, *, is_contended: bool) -> None:
        """Update the estimate with the size of a response.

        The estimate grows immediately after a larger response. It shrinks slowly, and only while other requests wait
        for space. A client that has made one call at a time for hours therefore still has a cautious estimate when a
        burst starts.
        """
        kept_bytes = self.size_bytes * 7 // 8 if is_contended else self.size_bytes
        self.size_bytes = max(kept_bytes, answer_bytes * 5 // 4)


class Reservation(Struct, eq=False):
    """The window space of one request. The space for the response is the larger of `estimate` and `min_bytes`."""

    flow_key: Hashable  # Requests with the same key form a flow.
    request_bytes: int
    estimate: SizeEstimate
    min_bytes: int = 0
    answer_bytes: int = 0  # The space for the response, once it is reserved.
    turn: Reply[None] | None = None  # Set while the request waits for space; finished when it is granted.


class Window:
    """The flow control window of one client.

    A task calls take(), and give_back() in a `finally`. A session is a flow of its own, and updates `used_bytes`
    directly.
    """

    def __init__(self, loop: Loop, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self.turns: dict[RequestFlow, None] = {}  # The flows that wait for space; it is the first one's turn.
        self._loop = loop
        self._is_offer_due = False
        # For the flows of tasks, by key: the number of granted requests, if any, and the waiting requests, if any.
        self._taken_counts: dict[Hashable, int] = {}
        self._queues: dict[Hashable, _ReservationQueue] = {}

    @property
    def may_overdraw(self) -> bool:
        """Whether a flow that holds no space may send one request, whatever its size."""
        return self.used_bytes < 2 * self.limit_bytes

    def free_bytes(self, flow: RequestFlow) -> int:
        """Return how many bytes this flow may reserve now, which is 0 during another flow's turn."""
        has_turn = next(iter(self.turns), flow) is flow
        return self.limit_bytes - self.used_bytes if has_turn else 0

    def allowance(self, watch_count: int) -> int:
        """Return the size of the largest response that a new watch may get without a reservation.

        `watch_count` is the number of waiting watches. The allowances of 10,000 watches add up to about one window.
        """
        return max(self.limit_bytes // 16 // watch_count, _MIN_ALLOWANCE_BYTES)

    # ---- the requests of tasks ---------------------------------------------------------------------------------------

    def take(self, reservation: Reservation) -> None:
        """Reserve space for a request, or queue the request until there is space."""
        key = reservation.flow_key
        answer_bytes = max(reservation.estimate.size_bytes, reservation.min_bytes)
        used_bytes = self.used_bytes + reservation.request_bytes + answer_bytes
        if not self.turns and used_bytes <= self.limit_bytes:
            # The common case: no request is waiting.
            reservation.answer_bytes = answer_bytes
            self.used_bytes = used_bytes
            self._taken_counts[key] = self._taken_counts.get(key, 0) + 1
        else:
            self._queue_up(reservation).take_turn()

    async def wait(self, reservation: Reservation, deadline: float) -> bool:
        """Wait until the reservation is granted, and return True. Return False at the deadline."""
        return reservation.turn is None or await self._loop.wait(reservation.turn, deadline)

    def give_back(self, reservation: Reservation, answer_bytes: int | None = None) -> None:
        """Release a reservation, or remove it from its queue. The size of the response updates the estimate."""
        key = reservation.flow_key
        if answer_bytes is not None:
            reservation.estimate.learn(answer_bytes, is_contended=key in self._queues)
        if reservation.turn is None:
            self.used_bytes -= reservation.request_bytes + reservation.answer_bytes
            self._taken_counts[key] -= 1
            if not self._taken_counts[key]:
                del self._taken_counts[key]
        else:
            del self._queues[key].reservations[reservation]
        if self.turns:
            self.offer_soon()

    def enlarge(self, reservation: Reservation, answer_bytes: int) -> None:
        """Replace a reservation with one that fits a response of this size.

        The new reservation goes to the front of the flow's queue.
        """
        self.give_back(reservation, answer_bytes)
        reservation.min_bytes = answer_bytes * 5 // 4  # The response may grow meanwhile.
        queue = self._queue_up(reservation)
        queue.reservations.move_to_end(reservation, last=False)
        queue.take_turn()

    def _queue_up(self, reservation: Reservation) -> _ReservationQueue:
        """Append a request to the queue of its flow."""
        key = reservation.flow_key
        if key not in self._queues:
            self._queues[key] = _ReservationQueue(partial(self._serve, key))
        reservation.turn = Reply()
        self._queues[key].reservations[reservation] = None
        return self._queues[key]

    def _serve(self, key: Hashable) -> bool:
        """Grant space to the waiting requests of one flow that fit, and return whether others are still waiting."""
        queue = self._queues[key]
        free_bytes = self.free_bytes(queue)
        while queue.reservations:
            reservation = next(iter(queue.reservations))
            reservation.answer_bytes = max(reservation.estimate.size_bytes, reservation.min_bytes)
            size_bytes = reservation.request_bytes + reservation.answer_bytes
            fits = size_bytes <= free_bytes or (key not in self._taken_counts and self.may_overdraw)
            if not fits:
                self.await_turn(queue)
                return True
            del queue.reservations[reservation]
            free_bytes -= size_bytes
            self._grant(reservation)
            self.end_turn(queue)
        del self._queues[key]
        self.end_turn(queue)
        return False

    def _grant(self, reservation: Reservation) -> None:
        """Account for the space of a queued request, and wake its task."""
        assert reservation.turn is not None
        self.used_bytes += reservation.request_bytes + reservation.answer_bytes
        self._taken_counts[reservation.flow_key] = self._taken_counts.get(reservation.flow_key, 0) + 1
        reservation.turn.finish()
        reservation.turn = None

    # ---- taking turns ------------------------------------------------------------------------------------------------

    def await_turn(self, flow: RequestFlow) -> None:
        """Register a flow, so that its take_turn() is called whenever there may be space, until it stops waiting."""
        if flow not in self.turns:
            self.turns[flow] = None
            self.offer_soon()

    def end_turn(self, flow: RequestFlow) -> None:
        """Pass the turn to the next flow, because this one has reserved space or needs none."""
        if flow in self.turns:
            del self.turns[flow]
            self.offer_soon()

    def offer_soon(self) -> None:
        """Offer the free space to the waiting flows, later in this loop iteration."""
        if not self._is_offer_due:
            self._is_offer_due = True
            self._loop.soon(self._offer)

    def _offer(self) -> None:
        self._is_offer_due = False
        for flow in list(self.turns):
            if not flow.take_turn():
                self.end_turn(flow)


class _ReservationQueue:
    """A flow whose requests come from tasks. It exists only while some of those requests wait for space."""

    def __init__(self, serve: Callable[[], bool]) -> None:
        self.reservations: OrderedDict[Reservation, None] = OrderedDict()
        self._serve = serve

    def take_turn(self) -> bool:
        """Grant space to the requests that fit, and return whether others are still waiting."""
        return self._serve()
