"""Notify a program that the cluster has deleted its ephemeral keys because their session expired."""

import logging
from collections.abc import Callable

from redpaxos.rpc.futures import Reply, log_failure

log = logging.getLogger("redpaxos.kv")


class EphemeralKeys:
    """Tracks whether the session with this `ttl` may have ephemeral keys. Its methods run on the client's thread."""

    def __init__(self, ttl: float) -> None:
        self.lost: Reply[None] = Reply()  # Finished when the keys are lost; replaced at the next ephemeral write.
        self.listeners: dict[Callable[[], object], None] = {}  # Called at each loss. They must not block.
        self._ttl = ttl
        self._may_exist = False

    def note_write(self) -> None:
        """Record that an ephemeral write was, or may have been, executed in the current session."""
        self._may_exist = True
        if self.lost.done():
            self.lost = Reply()

    def note_expiry(self) -> None:
        """Report the loss, if the expired session had ephemeral writes."""
        if not self._may_exist:
            return
        self._may_exist = False
        log.warning(
            "this client's ephemeral keys were deleted, because the cluster had not heard from it for %g s: "
            "write them again, for example from client.on_ephemeral_lost()",
            self._ttl,
        )
        self.lost.finish()
        for listener in self.listeners.copy():
            try:
                listener()
            except Exception as error:
                log_failure(error)
