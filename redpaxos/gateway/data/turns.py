"""Let one command at a time write a key.

This is for speed alone: of the commands that write on the same guess, all but one would fail. A command that changes
nothing takes no turn, so those who poll a held lock never delay its holder.
"""

import asyncio
import time
from collections.abc import Sequence


class Turn:
    """One command's turn at its keys. A command queues at all its keys at once, so no two wait for each other."""

    def __init__(self, last_turns: dict[str, asyncio.Future[None]], keys: Sequence[str]) -> None:
        """`last_turns` is shared by all commands. For each key it has the end of the turn that was taken last."""
        self._last_turns = last_turns
        self._keys = keys
        self._end: asyncio.Future[None] | None = None

    @property
    def is_taken(self) -> bool:
        """Whether the command has taken its turn, and not left since."""
        return self._end is not None

    async def take(self, deadline: float) -> None:
        """Wait until the earlier commands have left, but no longer than until the deadline."""
        self._end = asyncio.get_running_loop().create_future()
        ahead = {self._last_turns[key] for key in self._keys if key in self._last_turns}
        self._last_turns.update(dict.fromkeys(self._keys, self._end))
        if ahead:
            await asyncio.wait(ahead, timeout=deadline - time.monotonic())

    def leave(self) -> None:
        """Let the next commands go on; idempotent."""
        if self._end is None:
            return
        for key in self._keys:
            if self._last_turns.get(key) is self._end:
                del self._last_turns[key]
        self._end.set_result(None)
        self._end = None
