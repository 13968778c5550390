"""Let a caller run the code of an idle actor, one caller at a time."""

from collections.abc import Callable
from typing import TypeVar

from redpaxos.actors.incoming.mailbox import Mailbox
from redpaxos.actors.wiring import InlineVote
from redpaxos.paxos.messages.codec import Envelope

Frame = TypeVar("Frame")
Answer = TypeVar("Answer")


class Entrance:
    """The ways into an actor that bypass its mailbox."""

    def __init__(self, mailbox: Mailbox) -> None:
        self._mailbox = mailbox
        # The actor sets the handlers that it has. Each declines by returning a false value.
        self.fast_path: Callable[[str, bytes], object] | None = None
        self.inline_cycle: Callable[[str, bytes], bool] | None = None
        self.inline_vote: InlineVote | None = None

    def offer(self, channel: str, payload: bytes) -> None:
        """Handle a payload on the fast path. Queue it if the actor is busy, has earlier work, or declines."""
        if not self._enter(self.fast_path, channel, payload):
            self._mailbox.deliver(channel, payload)

    def hand_over(self, channel: str, payload: bytes) -> None:
        """Handle a payload in an inline cycle. Queue it if the actor is busy, has earlier work, or declines."""
        if not self._enter(self.inline_cycle, channel, payload):
            self._mailbox.deliver(channel, payload)

    def vote_inline(self, channel: str, envelope: Envelope) -> tuple[str, Envelope] | None:
        """Let the acceptor vote on its own node's proposal. Return the answer, or None if it has done nothing."""
        return self._enter(self.inline_vote, channel, envelope)

    def close(self) -> None:
        """Let no caller in any more."""
        self.fast_path = None
        self.inline_cycle = None
        self.inline_vote = None
        # A due cycle also turns back a caller that has already read its handler.
        self._mailbox.is_due = True

    def _enter(self, handler: Callable[[str, Frame], Answer] | None, channel: str, frame: Frame) -> Answer | None:
        """Run a handler of the idle actor on this thread, and return its result; None if that is not possible."""
        mailbox = self._mailbox
        if handler is None or not mailbox.running.acquire(False):
            return None
        try:
            # A due cycle has earlier items, which this frame must not overtake. Only the holder of the lock can tell,
            # because another thread may have failed in the actor just now.
            if mailbox.is_due:
                return None
            return handler(channel, frame)
        except Exception as error:
            mailbox.fail(error)
            self.close()
            return None
        finally:
            mailbox.running.release()
