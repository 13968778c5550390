"""Look up scripts by SHA-1. Each gateway caches recent scripts, and the store holds those from SCRIPT LOAD."""

import asyncio
import hashlib
import time
from collections import OrderedDict
from contextlib import suppress
from dataclasses import dataclass

from redpaxos.errors import RedpaxosError
from redpaxos.gateway import limits
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.names import SCRIPTS
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.embedded_redis.batches import EmbeddedRedis
from redpaxos.gateway.embedded_redis.computation import Computation, Instruction
from redpaxos.kv import Expiring, Put
from redpaxos.rpc.refusals import OverQuotaError

_SHA_LENGTH = 40
_OVERHEAD_BYTES = 200
_RENEWAL_SECONDS = 30 * 60.0
"""How often a gateway checks a script that is in use, and the age at which it renews the stored copy."""
_RETRY_SECONDS = 10.0


@dataclass(slots=True)
class _Script:
    text: bytes
    is_loaded: bool = False  # Whether it is known to come from SCRIPT LOAD, at any gateway.
    renew_at: float = 0.0  # Monotonic time.


class Scripts:
    """The script cache of one gateway."""

    def __init__(self, store: LoopStore, embedded_redis: EmbeddedRedis) -> None:
        self._store = store
        self._embedded_redis = embedded_redis
        self._by_sha: OrderedDict[bytes, _Script] = OrderedDict()  # The most recently used script is last.
        self._size_bytes = 0
        self._renewals: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        """Cancel the renewals that are in flight."""
        for renewal in self._renewals:
            renewal.cancel()

    async def load(self, caller: Caller, script: bytes) -> bytes:
        """Store a script for all gateways if it compiles, and return the reply to SCRIPT LOAD."""
        computation = Computation([Instruction([b"SCRIPT", b"LOAD", script], [])], {}, caller.protocol)
        (reply,) = (await self._embedded_redis.compute(computation, caller.deadline)).replies
        if reply.startswith(b"-"):
            return reply
        sha = self.remember(script)
        known = self._by_sha[sha]
        known.is_loaded = True
        # A library loads the script that releases its lock, which must work in a full store too. This gateway has
        # cached the script, and any other replies NOSCRIPT, so the library loads it there.
        with suppress(OverQuotaError):
            await self._save(caller, sha, known)
        return reply

    async def find(self, caller: Caller, sha: bytes) -> bytes | None:
        """Return the script with this SHA-1, or None if neither this gateway nor the store has it."""
        sha = sha.lower()
        if sha not in self._by_sha and len(sha) == _SHA_LENGTH and sha.isalnum():
            # The script may release a lock, so it must run even after its connection has closed.
            (found,) = await self._store.read(caller.detached(), [SCRIPTS + sha.decode()])
            for item in found.items:
                self.remember(item.value)  # Cached under its real SHA-1, so a tampered key is never run instead.
        if sha not in self._by_sha:
            return None
        self._by_sha.move_to_end(sha)
        known = self._by_sha[sha]
        if time.monotonic() >= known.renew_at:
            known.renew_at = time.monotonic() + _RENEWAL_SECONDS
            renewal = asyncio.create_task(self._renew(sha, known))
            self._renewals.add(renewal)
            renewal.add_done_callback(self._renewals.discard)
        return known.text

    def remember(self, script: bytes) -> bytes:
        """Cache a script in this gateway, and return its SHA-1."""
        sha = sha_of(script)
        if sha not in self._by_sha:
            self._by_sha[sha] = _Script(script)
            self._size_bytes += len(script) + _OVERHEAD_BYTES
        while self._size_bytes > limits.KNOWN_SCRIPT_BYTES:
            _, oldest = self._by_sha.popitem(last=False)
            self._size_bytes -= len(oldest.text) + _OVERHEAD_BYTES
        return sha

    def remembers(self, sha: bytes) -> bool:
        """Return whether the script is in this gateway's cache."""
        return sha.lower() in self._by_sha

    async def _renew(self, sha: bytes, script: _Script) -> None:
        """Renew a loaded script's TTL in the background, unless another gateway has just done so."""
        caller = Caller.of_gateway()
        try:
            (found,) = await self._store.read(caller, [SCRIPTS + sha.decode()])
            script.is_loaded |= bool(found.items)
            if script.is_loaded and (found.ttl or 0.0) < limits.LOADED_SCRIPT_SECONDS - _RENEWAL_SECONDS:
                await self._save(caller, sha, script)
        except RedpaxosError:
            script.renew_at = time.monotonic() + _RETRY_SECONDS

    async def _save(self, caller: Caller, sha: bytes, script: _Script) -> None:
        put = Put(SCRIPTS + sha.decode(), script.text)
        await self._store.execute(caller, Expiring(put, limits.LOADED_SCRIPT_SECONDS))
        script.renew_at = time.monotonic() + _RENEWAL_SECONDS


def sha_of(script: bytes) -> bytes:
    """Return the name by which EVALSHA calls this script."""
    return hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()
