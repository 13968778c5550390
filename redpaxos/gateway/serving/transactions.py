"""Prepare one connection's commands for the embedded Redis, individually or as a MULTI/EXEC transaction."""

from collections.abc import Callable
from functools import partial

from msgspec import Struct

from redpaxos.gateway import limits, resp
from redpaxos.gateway.commands import KEY_FINDERS, wrong_arity
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.drafts import AtomicUnit, WatchedKey
from redpaxos.gateway.data.lock_groups import LOCK_COMMANDS
from redpaxos.gateway.data.scripts import sha_of
from redpaxos.gateway.embedded_redis.computation import Instruction
from redpaxos.gateway.refusals import RefusalError, shown
from redpaxos.gateway.serving.shared import GatewayParts

_BY_SHA = {b"EVALSHA": b"EVAL", b"EVALSHA_RO": b"EVAL_RO"}
_WITH_TEXT = frozenset(_BY_SHA.values())
_NO_SCRIPT = b"-NOSCRIPT No matching script. Please use EVAL.\r\n"
_NOT_COMPILED = b"-ERR Error compiling"


class PreparedCommand(Struct, frozen=True):
    """A command that waits for the commit of its group."""

    unit: AtomicUnit
    reply_from: Callable[[list[bytes] | None], bytes]  # Takes the unit's outcome.


class Transactions:
    """The MULTI and WATCH state of one connection. Command names must be in upper case."""

    def __init__(self, parts: GatewayParts) -> None:
        self._parts = parts
        # By SHA-1, with None for a missing one. ioredis sends a script's text once, then immediately its SHA-1.
        self.group_scripts: dict[bytes, bytes | None] = {}
        self.reset()

    @property
    def is_watching(self) -> bool:
        """Whether the next EXEC depends on watched keys."""
        return bool(self._watched)

    def reset(self) -> None:
        """Discard the queued commands and the watched keys."""
        self.is_queueing = False  # From MULTI until EXEC.
        self.has_refused = False  # Whether a command could not be queued, which aborts EXEC.
        self._queued: list[list[bytes]] = []
        self._queued_bytes = 0
        self._queued_word_count = 0
        self._has_failed_watch = False  # Then EXEC does nothing, as if a watched key had changed.
        self._watched: dict[str, WatchedKey] = {}

    async def run(self, caller: Caller, words: list[bytes]) -> PreparedCommand | bytes:
        """Prepare one command for the embedded Redis."""
        prepared = await self._prepared(caller, words)
        if isinstance(prepared, bytes):
            return prepared
        return PreparedCommand(AtomicUnit.of(caller, [prepared], {}), partial(self._only_reply, words))

    async def queue(self, caller: Caller, words: list[bytes]) -> bytes:
        """Queue a command for EXEC."""
        if words[0] in LOCK_COMMANDS:
            advice = "send it in a pipeline without MULTI, such as redis-py's pipeline(transaction=False)"
            raise RefusalError(f"the gateway refuses {words[0].decode()} after MULTI: {advice}")
        if words[0] != b"UNWATCH":
            if words[0] not in KEY_FINDERS:
                raise RefusalError(
                    f"the gateway refuses {words[0].decode()} after MULTI: only data commands can be queued"
                )
            _checked_keys(caller, words)
        self._queued_bytes += sum(map(len, words))
        self._queued_word_count += len(words)
        is_large = self._queued_bytes > limits.COMMAND_BYTES or self._queued_word_count > limits.WORD_COUNT
        if is_large or len(self._queued) == limits.QUEUED_COUNT:
            size = f"{limits.WORD_COUNT} arguments and {limits.COMMAND_BYTES} bytes"
            raise RefusalError(f"MULTI queues at most {limits.QUEUED_COUNT} commands, with {size} in total")
        self._queued.append(words)
        return b"+QUEUED\r\n"

    async def multi(self, caller: Caller, words: list[bytes]) -> bytes:
        """MULTI"""
        if self.is_queueing:
            return b"-ERR MULTI calls can not be nested\r\n"  # Not raised: in Redis the transaction continues.
        self.is_queueing = True
        self.has_refused = False
        return resp.OK

    async def execute(self, caller: Caller, words: list[bytes]) -> PreparedCommand | bytes:
        """EXEC"""
        if not self.is_queueing:
            raise RefusalError("EXEC without MULTI")
        queued = self._queued
        watched = self._watched
        has_refused = self.has_refused
        has_failed_watch = self._has_failed_watch
        self.reset()
        if has_refused:
            raise RefusalError("Transaction discarded because of previous errors.", "EXECABORT")
        if has_failed_watch:
            return resp.nil_array(caller.protocol)
        prepared = await self._all_prepared(caller, queued)
        unit = AtomicUnit.of(caller, [each for each in prepared if isinstance(each, Instruction)], watched)
        return PreparedCommand(unit, partial(self._exec_reply, caller, queued, prepared))

    async def discard(self, caller: Caller, words: list[bytes]) -> bytes:
        """DISCARD"""
        if not self.is_queueing:
            raise RefusalError("DISCARD without MULTI")
        self.reset()
        return resp.OK

    async def watch(self, caller: Caller, words: list[bytes]) -> bytes:
        """WATCH key [key ...]"""
        if self.is_queueing:
            return b"-ERR WATCH inside MULTI is not allowed\r\n"  # As for MULTI.
        try:
            self._watched = await self._parts.commits.watch(caller, words[1:], self._watched)
        except Exception:
            self._has_failed_watch = True  # Libraries send EXEC anyway, because in Redis WATCH does not fail.
            raise
        return resp.OK

    async def unwatch(self, caller: Caller, words: list[bytes]) -> bytes:
        """UNWATCH"""
        self._has_failed_watch = False
        self._watched = {}
        return resp.OK

    async def fence(self, caller: Caller, words: list[bytes]) -> PreparedCommand:
        """FENCE key owner"""
        return PreparedCommand(AtomicUnit.of_fence(caller, words[1], owner=words[2]), partial(self._only_reply, words))

    async def script(self, caller: Caller, words: list[bytes]) -> bytes:
        """SCRIPT LOAD script, or SCRIPT EXISTS sha [sha ...]"""
        scripts = self._parts.scripts
        match [words[1].upper(), *words[2:]]:
            case [b"LOAD", script]:
                return await scripts.load(caller, script)
            case [b"EXISTS", _, *_]:
                return resp.array([resp.integer(await scripts.find(caller, sha) is not None) for sha in words[2:]])
            case [b"LOAD" | b"EXISTS" as known, *_]:
                raise wrong_arity(b"SCRIPT|" + known)
            case _:
                raise RefusalError(f"unknown subcommand {shown(words[1])}: the gateway supports SCRIPT LOAD and EXISTS")

    def _only_reply(self, words: list[bytes], computed: list[bytes] | None) -> bytes:
        assert computed is not None
        return self._finished(words, computed[0])

    def _exec_reply(
        self,
        caller: Caller,
        requests: list[list[bytes]],
        prepared: list[Instruction | bytes],
        computed: list[bytes] | None,
    ) -> bytes:
        if computed is None:
            return resp.nil_array(caller.protocol)
        replies = iter(computed)
        pairs = zip(requests, prepared, strict=True)
        return resp.array(
            [self._finished(words, next(replies)) if isinstance(each, Instruction) else each for words, each in pairs]
        )

    async def _all_prepared(self, caller: Caller, requests: list[list[bytes]]) -> list[Instruction | bytes]:
        """Prepare each request.

        The total size is checked again, because a short EVALSHA can expand to a long script.
        """
        prepared = []
        size_bytes = 0
        for words in requests:
            each = await self._prepared(caller, words)
            prepared.append(each)
            if isinstance(each, Instruction) and words[0] in _BY_SHA:
                size_bytes += len(each.words[1])
            if size_bytes > limits.SCRIPT_BYTES:
                raise RefusalError(f"the scripts of one MULTI may have at most {limits.SCRIPT_BYTES} bytes in total")
        return prepared

    async def _prepared(self, caller: Caller, words: list[bytes]) -> Instruction | bytes:
        """Return a request's instruction for the embedded Redis, or its reply if there is nothing to compute."""
        command = words[0]
        if command == b"UNWATCH":
            return resp.OK
        keys = _checked_keys(caller, words)
        if command in _WITH_TEXT:
            self.group_scripts[sha_of(words[1])] = words[1]
        if command not in _BY_SHA:
            return Instruction(words, keys)
        sha = words[1].lower()
        if sha not in self.group_scripts:
            self.group_scripts[sha] = await self._parts.scripts.find(caller, sha)
        script = self.group_scripts[sha]
        return _NO_SCRIPT if script is None else Instruction([_BY_SHA[command], script, *words[2:]], keys)

    def _finished(self, words: list[bytes], reply: bytes) -> bytes:
        """Return the reply to a request that the embedded Redis has computed."""
        command = words[0]
        if command == b"PUBLISH":
            # As in Redis Cluster, the count covers only the server that received the command.
            return resp.integer(self._parts.messages.receiver_count(words[1]))
        scripts = self._parts.scripts
        is_compiled = not reply.startswith(_NOT_COMPILED)
        if command in _WITH_TEXT and is_compiled:
            scripts.remember(words[1])
        if command in _BY_SHA and not is_compiled and not scripts.remembers(words[1]):
            return _NO_SCRIPT  # The script's text came earlier in this group, and did not compile.
        return reply


def _checked_keys(caller: Caller, words: list[bytes]) -> list[bytes]:
    """Return a request's keys. Raises RefusalError if the user may not use a key or the channel of a PUBLISH."""
    keys = KEY_FINDERS[words[0]](words)
    for key in keys:
        caller.user.key(key)
    if words[0] == b"PUBLISH":
        caller.user.channel(words[1])
    return keys
