"""Find scripts by their SHA-1. A gateway remembers those that it has seen last, and the store has the loaded ones."""

import hashlib
from collections import OrderedDict

from redpaxos.errors import RejectedError
from redpaxos.gateway import limits
from redpaxos.gateway.data.asker import Asker
from redpaxos.gateway.data.names import SCRIPTS
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.embedded_redis.batches import Calculator
from redpaxos.gateway.embedded_redis.computation import Computation, Instruction
from redpaxos.gateway.refusals import is_over_quota
from redpaxos.kv import Expiring, Put

_SHA_LENGTH = 40
_OVERHEAD_BYTES = 200


class Scripts:
    """The scripts of one gateway."""

    def __init__(self, store: LoopStore, calculator: Calculator) -> None:
        self._store = store
        self._calculator = calculator
        self._by_sha: OrderedDict[bytes, bytes] = OrderedDict()  # The script that was used last comes last.
        self._size_bytes = 0

    async def load(self, asker: Asker, script: bytes) -> bytes:
        """Keep a script for all gateways if it compiles, and return the reply to SCRIPT LOAD."""
        computation = Computation([Instruction([b"SCRIPT", b"LOAD", script], [])], {}, asker.protocol)
        (reply,) = (await self._calculator.compute(computation, asker.deadline)).replies
        if reply.startswith(b"-"):
            return reply
        sha = self.remember(script)
        try:
            await self._store.execute(
                asker, Expiring(Put(SCRIPTS + sha.decode(), script), limits.LOADED_SCRIPT_SECONDS)
            )
        except RejectedError as error:
            # A library loads the script that releases its lock, which has to work in a full store too. This gateway
            # knows the script now, and any other answers NOSCRIPT, so that the library loads it there.
            if not is_over_quota(error):
                raise
        return reply

    async def find(self, asker: Asker, sha: bytes) -> bytes | None:
        """Return the script with this SHA-1, or None if neither this gateway nor the store has it."""
        sha = sha.lower()
        if sha not in self._by_sha and len(sha) == _SHA_LENGTH and sha.isalnum():
            (found,) = await self._store.read(asker, [SCRIPTS + sha.decode()])
            for item in found.items:
                self.remember(item.value)  # Under its own SHA-1, so a key with other text is never run in its place.
        if sha not in self._by_sha:
            return None
        self._by_sha.move_to_end(sha)
        return self._by_sha[sha]

    def remember(self, script: bytes) -> bytes:
        """Keep a script in this gateway, and return its SHA-1."""
        sha = sha_of(script)
        if sha not in self._by_sha:
            self._by_sha[sha] = script
            self._size_bytes += len(script) + _OVERHEAD_BYTES
        while self._size_bytes > limits.KNOWN_SCRIPT_BYTES:
            _, oldest = self._by_sha.popitem(last=False)
            self._size_bytes -= len(oldest) + _OVERHEAD_BYTES
        return sha

    def remembers(self, sha: bytes) -> bool:
        """Return whether this gateway has the script, without asking the store."""
        return sha.lower() in self._by_sha


def sha_of(script: bytes) -> bytes:
    """Return the name by which EVALSHA calls this script."""
    return hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()
