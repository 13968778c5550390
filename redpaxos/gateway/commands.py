"""The command table: the supported commands, their key positions, and the reasons for rejecting the others.

The embedded Redis runs the data commands and scripts (`_COMPUTED`), and the gateway handles the others itself. A
command's *arity* is its number of arguments, including the name. A negative arity is a minimum, as in the reply to
Redis's COMMAND.

These differences from Redis are in addition to those in docs/gateway.md:

- A script that uses an unsupported command, or a key not declared in KEYS, fails and changes nothing, even under
  `redis.pcall`.
- Unused scripts expire, so clients must handle NOSCRIPT.
- WATCH misses an absent key that is created and deleted within one command, or during EXEC.
- Hashes and sets do not keep insertion order, and scans ignore COUNT.
- PUBLISH reaches all gateways but counts only local subscribers. There are no keyspace notifications.
- WAIT returns 0, because acknowledged writes are already replicated.
- Keys may expire late, but never early. A lock that is restored from a backup stays held for its remaining TTL.
- SCAN, KEYS, FLUSHDB and FLUSHALL work only outside scripts and MULTI. Flushing needs permission for all keys.
- HSCAN, SSCAN and ZSCAN return everything in one reply.
- A PSUBSCRIBE pattern must start with one of the user's prefixes. Inside a script, PUBLISH returns 1.
- SELECT and INFO fail in a script, but the script can catch these errors. A script always uses the connection's
  database.
- A gateway might forget the script of an EVAL that failed.
- PEXPIRETIME is exact at the gateway that set the expiry. Other gateways report the actual expiry, which is slightly
  later.
- Line breaks in an error message become spaces.
"""

from collections.abc import Callable

from redpaxos.gateway import limits
from redpaxos.gateway.refusals import RefusalError, shown

type _KeyFinder = Callable[[list[bytes]], list[bytes]]


def _at(first: int, end: int | None = None, step: int = 1) -> _KeyFinder:
    """Return a function that extracts a command's keys from this slice of its arguments."""
    return lambda words: words[first:end:step]


def _counted(place: int, *, has_destination: bool = False) -> _KeyFinder:
    """Return a function that extracts the keys of a command whose key count is at index `place`.

    The embedded Redis rejects an invalid count.
    """

    def find(words: list[bytes]) -> list[bytes]:
        is_number = words[place].isdigit() and len(words[place]) < 10
        count = int(words[place]) if is_number else 0
        destination = words[1:2] if has_destination else []
        return destination + words[place + 1 : place + 1 + count]

    return find


def _arities(text: str) -> dict[bytes, int]:
    """Parse a table such as "GET:2 SET:-3"."""
    entries = (entry.split(":") for entry in text.split())
    return {name.encode(): int(arity) for name, arity in entries}


_SCRIPTS = "EVAL:-3 EVAL_RO:-3 EVALSHA:-3 EVALSHA_RO:-3"
_COMPUTED: dict[str, _KeyFinder] = {
    "PING:-1 ECHO:2 TIME:1 PUBLISH:3": _at(0, 0),
    # Any key.
    "TYPE:2 TTL:2 PTTL:2 EXPIRETIME:2 PEXPIRETIME:2 PERSIST:2": _at(1, 2),
    "EXPIRE:-3 PEXPIRE:-3 EXPIREAT:-3 PEXPIREAT:-3": _at(1, 2),
    "DEL:-2 UNLINK:-2 EXISTS:-2": _at(1),
    # Strings.
    "GET:2 GETDEL:2 GETEX:-2 GETRANGE:4 SUBSTR:4 STRLEN:2 GETSET:3 APPEND:3 SETRANGE:4": _at(1, 2),
    "SET:-3 SETEX:4 PSETEX:4 SETNX:3 INCR:2 INCRBY:3 INCRBYFLOAT:3 DECR:2 DECRBY:3": _at(1, 2),
    "MGET:-2": _at(1),
    "MSET:-3 MSETNX:-3": _at(1, None, 2),
    "LCS:-3": _at(1, 3),
    # Hashes.
    "HGET:3 HMGET:-3 HGETALL:2 HKEYS:2 HVALS:2 HLEN:2 HSTRLEN:3 HEXISTS:3 HSCAN:-3": _at(1, 2),
    "HSET:-4 HMSET:-4 HSETNX:4 HDEL:-3 HINCRBY:4 HINCRBYFLOAT:4": _at(1, 2),
    # Sets.
    "SADD:-3 SREM:-3 SCARD:2 SISMEMBER:3 SMISMEMBER:-3 SMEMBERS:2 SSCAN:-3": _at(1, 2),
    "SDIFF:-2 SINTER:-2 SUNION:-2 SDIFFSTORE:-3 SINTERSTORE:-3 SUNIONSTORE:-3": _at(1),
    "SMOVE:4": _at(1, 3),
    "SINTERCARD:-3": _counted(1),
    # Sorted sets.
    "ZADD:-4 ZINCRBY:4 ZREM:-3 ZPOPMIN:-2 ZPOPMAX:-2 ZREMRANGEBYLEX:4 ZREMRANGEBYRANK:4 ZREMRANGEBYSCORE:4": _at(1, 2),
    "ZCARD:2 ZCOUNT:4 ZLEXCOUNT:4 ZSCORE:3 ZMSCORE:-3 ZRANK:-3 ZREVRANK:-3 ZSCAN:-3": _at(1, 2),
    "ZRANGE:-4 ZRANGEBYLEX:-4 ZRANGEBYSCORE:-4 ZREVRANGE:-4 ZREVRANGEBYLEX:-4 ZREVRANGEBYSCORE:-4": _at(1, 2),
    "ZRANGESTORE:-5": _at(1, 3),
    "ZDIFF:-3 ZINTER:-3 ZUNION:-3 ZINTERCARD:-3 ZMPOP:-4": _counted(1),
    "ZDIFFSTORE:-4 ZINTERSTORE:-4 ZUNIONSTORE:-4": _counted(2, has_destination=True),
    _SCRIPTS: _counted(2),
}
_OWN = (
    "HELLO:-1 AUTH:-2 SELECT:2 INFO:-1 CLIENT:-2 WAIT:3 QUIT:-1 RESET:1 "
    "MULTI:1 EXEC:1 DISCARD:1 WATCH:-2 UNWATCH:1 SCRIPT:-2 SCAN:-2 KEYS:2 FLUSHDB:-1 FLUSHALL:-1 "
    "SUBSCRIBE:-2 PSUBSCRIBE:-2 UNSUBSCRIBE:-1 PUNSUBSCRIBE:-1 FENCE:3 LOCK:-4 RENEW:4 UNLOCK:3"
)
_REFUSED = {
    "lists are not supported": "LINDEX LINSERT LLEN LMOVE LMPOP LPOP LPOS LPUSH LPUSHX LRANGE LREM "
    "LSET LTRIM RPOP RPOPLPUSH RPUSH RPUSHX SORT SORT_RO",
    "LOCK is the only blocking command": "BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN",
    "streams are not supported": "XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO XLEN XPENDING XRANGE "
    "XREAD XREADGROUP XREVRANGE XSETID XTRIM",
    "commands with random results are not supported": "SPOP SRANDMEMBER HRANDFIELD ZRANDMEMBER RANDOMKEY",
    "TTLs are supported on keys, not on hash fields": "HEXPIRE HEXPIREAT HEXPIRETIME HPEXPIRE HPEXPIREAT HPEXPIRETIME "
    "HPERSIST HTTL HPTTL HGETEX HSETEX",
    "functions are not supported; use EVAL": "FCALL FCALL_RO FUNCTION",
    "Redis Cluster and Sentinel are not supported; connect in standalone mode": "CLUSTER ASKING READONLY READWRITE "
    "SENTINEL ROLE REPLICAOF SLAVEOF FAILOVER SYNC PSYNC REPLCONF SPUBLISH SSUBSCRIBE SUNSUBSCRIBE",
    "use the options of redpaxos gateway run": "CONFIG ACL MODULE DEBUG SHUTDOWN SAVE BGSAVE BGREWRITEAOF",
}

KEY_FINDERS = {name: finder for text, finder in _COMPUTED.items() for name in _arities(text)}
"""The commands that the embedded Redis runs, each with the function that returns its keys."""
ARITIES = _arities(" ".join([*_COMPUTED, _OWN]))
SCRIPT_COMMANDS = frozenset(_arities(_SCRIPTS))
READS = frozenset(
    b"PING ECHO TIME TYPE TTL PTTL EXPIRETIME PEXPIRETIME EXISTS GET GETRANGE SUBSTR STRLEN MGET LCS HGET HMGET "
    b"HGETALL HKEYS HVALS HLEN HSTRLEN HEXISTS HSCAN SCARD SISMEMBER SMISMEMBER SMEMBERS SSCAN SDIFF SINTER SUNION "
    b"SINTERCARD ZCARD ZCOUNT ZLEXCOUNT ZSCORE ZMSCORE ZRANK ZREVRANK ZSCAN ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZREVRANGE "
    b"ZREVRANGEBYLEX ZREVRANGEBYSCORE ZDIFF ZINTER ZUNION ZINTERCARD EVAL_RO EVALSHA_RO".split()
)
"""The read-only commands that the embedded Redis runs."""
WRITES = frozenset([*KEY_FINDERS, b"EXEC", b"FLUSHDB", b"FLUSHALL"]) - READS
"""The commands that may change data, apart from the lock commands."""
IN_SCRIPTS = sorted(KEY_FINDERS.keys() - SCRIPT_COMMANDS)
"""The commands that a script may call."""
_REASONS = {name.encode(): reason for reason, names in _REFUSED.items() for name in names.split()}


def checked_command(words: list[bytes]) -> bytes:
    """Return a request's command name in upper case.

    Raises RefusalError if it is unsupported or has the wrong arity.
    """
    command = words[0].upper()
    arity = ARITIES.get(command)
    if arity is None:
        if command in _REASONS:
            raise RefusalError(f"the gateway refuses {command.decode()}: {_REASONS[command]}")
        # Client libraries recognize this prefix, and fall back to other commands.
        scope = "the gateway supports commands for strings, hashes, sets and sorted sets"
        raise RefusalError(f"unknown command {shown(words[0])}: {scope}")
    fits = len(words) == arity if arity > 0 else len(words) >= -arity
    if not fits:
        raise wrong_arity(command)
    return command


def wrong_arity(command: bytes) -> RefusalError:
    """Return the error for a command with the wrong number of arguments."""
    return RefusalError(f"wrong number of arguments for '{command.decode().lower()}' command")


def checked_name(noun: str, name: bytes) -> str:
    """Decode the name of a key, channel or lock. Raises RefusalError if the store cannot hold it."""
    if len(name) > limits.NAME_BYTES:
        raise RefusalError(f"a {noun} name may have at most {limits.NAME_BYTES} bytes, found {len(name)}")
    # The embedded Redis's ACL cannot distinguish a zero byte from a space.
    if b"\0" in name:
        raise RefusalError(f"a {noun} name must not contain a zero byte, found {shown(name)}")
    try:
        return name.decode()
    except UnicodeDecodeError:
        raise RefusalError(f"a {noun} name must be UTF-8, found {shown(name)}") from None
