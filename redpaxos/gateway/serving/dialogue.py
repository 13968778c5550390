"""Answer one connection's commands: find who carries each out, and turn every outcome into a reply."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeAlias

from redpaxos.errors import OutcomeUnknownError, RedpaxosError
from redpaxos.gateway import resp
from redpaxos.gateway.commands import checked_command, wrong_arity
from redpaxos.gateway.data import listing
from redpaxos.gateway.data.asker import Asker
from redpaxos.gateway.refusals import RefusalError, error_reply, outcome_of
from redpaxos.gateway.serving import greetings
from redpaxos.gateway.serving.greetings import Greeting
from redpaxos.gateway.serving.shared import GatewayParts
from redpaxos.gateway.serving.subscriptions import Topics, Wire
from redpaxos.gateway.serving.transactions import Transactions
from redpaxos.gateway.users import User

_Handler: TypeAlias = Callable[[Asker, list[bytes]], Awaitable[bytes]]

_log = logging.getLogger("redpaxos.gateway")

_NOBODY = User(password="")
_BEFORE_LOGIN = (b"HELLO", b"AUTH", b"QUIT", b"RESET")
_NEVER_QUEUED = (b"MULTI", b"EXEC", b"DISCARD", b"WATCH", b"QUIT", b"RESET")
# RESP2 cannot tell a reply from a message, so a connection with subscriptions has only these commands.
_WHILE_SUBSCRIBED = (b"SUBSCRIBE", b"PSUBSCRIBE", b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"PING", b"QUIT", b"RESET")


class Dialogue:
    """The state of one connection, and its commands."""

    def __init__(
        self, parts: GatewayParts, wire: Wire, *, ending: asyncio.Future[None], gone: asyncio.Future[None]
    ) -> None:
        self.greeting = Greeting(parts)
        self.has_quit = False
        self._counts = parts.counts
        self._ending = ending
        self._gone = gone
        self._transactions = Transactions(parts)
        self._topics = Topics(parts.messages, self.greeting, wire)
        # The gateway's own commands. All others are computed.
        self._handlers: dict[bytes, _Handler] = {
            b"HELLO": self.greeting.hello,
            b"AUTH": self.greeting.auth,
            b"SELECT": self.greeting.select,
            b"CLIENT": self.greeting.client,
            b"INFO": greetings.info,
            b"WAIT": greetings.wait,
            b"PING": self._ping,
            b"QUIT": self._quit,
            b"RESET": self._reset,
            b"MULTI": self._transactions.multi,
            b"EXEC": self._transactions.execute,
            b"DISCARD": self._transactions.discard,
            b"WATCH": self._transactions.watch,
            b"UNWATCH": self._transactions.unwatch,
            b"SCRIPT": self._transactions.script,
            b"FENCE": self._transactions.fence,
            b"SUBSCRIBE": self._topics.subscribe,
            b"PSUBSCRIBE": self._topics.subscribe,
            b"UNSUBSCRIBE": self._topics.unsubscribe,
            b"PUNSUBSCRIBE": self._topics.unsubscribe,
            b"SCAN": partial(listing.scan, parts.store),
            b"KEYS": partial(listing.keys, parts.store),
            b"FLUSHDB": partial(listing.flush, parts.store),
            b"FLUSHALL": partial(listing.flush, parts.store),
            b"LOCK": parts.locks.lock,
            b"RENEW": parts.locks.renew,
            b"UNLOCK": parts.locks.unlock,
        }

    async def answer(self, words: list[bytes]) -> bytes:
        """Carry out a request, and return its reply. This raises nothing: a client that lost its connection repeats."""
        greeting = self.greeting
        user = greeting.user or _NOBODY
        asker = Asker(user, greeting.protocol, greeting.database, self._ending, self._gone, time.monotonic())
        try:
            words[0] = checked_command(words)
            reply = await self._handler_for(words[0])(asker, words)
            self._counts.outcomes["done"] += 1
        except RedpaxosError as error:
            reply = self.refuse(error)
        except Exception:
            _log.exception("a command has failed in the gateway", extra={"event": "command_failed"})
            reply = self.refuse(OutcomeUnknownError("the command has failed in the gateway, whose log says how", ""))
        if words[0] != b"LOCK":  # It takes as long as it was asked to wait.
            self._counts.note_duration(time.monotonic() - asker.began_at)
        return reply

    def refuse(self, error: RedpaxosError) -> bytes:
        """Return the reply to a request that has ended with an error."""
        self._transactions.has_refused = True
        self._counts.outcomes[outcome_of(error)] += 1
        return error_reply(error)

    def end(self) -> None:
        """Give up what the connection has at the gateway."""
        self._topics.reset()
        self._transactions.reset()

    @property
    def _only_listens(self) -> bool:
        return self.greeting.protocol == 2 and bool(self._topics.subscribed)

    def _handler_for(self, command: bytes) -> _Handler:
        """Return what carries a command out. Raises RefusalError if the connection cannot have it now."""
        if self.greeting.user is None and command not in _BEFORE_LOGIN:
            raise RefusalError("Authentication required.", "NOAUTH")
        if self._only_listens and command not in _WHILE_SUBSCRIBED:
            allowed = "only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
            raise RefusalError(f"Can't execute '{command.decode().lower()}': {allowed}")
        if self._transactions.is_queueing and command not in _NEVER_QUEUED:
            return self._transactions.queue
        return self._handlers.get(command, self._transactions.run)

    async def _ping(self, asker: Asker, words: list[bytes]) -> bytes:
        if len(words) > 2:
            raise wrong_arity(b"PING")
        if self._only_listens:
            return resp.word_list([b"pong", b"".join(words[1:])])
        return resp.bulk(words[1]) if words[1:] else b"+PONG\r\n"

    async def _quit(self, asker: Asker, words: list[bytes]) -> bytes:
        self.has_quit = True
        return resp.OK

    async def _reset(self, asker: Asker, words: list[bytes]) -> bytes:
        self.end()
        self.greeting.reset()
        return b"+RESET\r\n"
