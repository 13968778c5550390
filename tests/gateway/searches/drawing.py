"""Draw random commands of the gateway's whole scope.

The forms are written without the gateway's table, so a key that the table overlooks shows as a difference. In a form, a
word in capitals stands for itself, and any other word is drawn from the pool of that name. `[A|B c]` is one of its
choices or nothing, `(A|B)` is one of its choices, and `{a b}` comes one to three times.
"""

import hashlib
import random
import re
import time
from typing import NamedTuple

_RANGE = "[BYSCORE|BYLEX] [REV] [LIMIT index index]"
_WEIGHED = "[WEIGHTS score score] [AGGREGATE SUM|AGGREGATE MIN|AGGREGATE MAX]"
_TIME = "EX seconds|PX milliseconds|EXAT date|PXAT millidate"
# With this COUNT a real server also returns everything in one reply.
_WHOLE = "0 COUNT 1000"

DATA_FORMS = f"""
    PING [value]; ECHO value; TIME; PUBLISH channel value
    TYPE key; TTL key; PTTL key; EXPIRETIME key; PEXPIRETIME key; PERSIST key; DEL {{key}}; UNLINK key; EXISTS {{key}}
    EXPIRE key seconds [NX|XX|GT|LT]; PEXPIRE key milliseconds [NX|XX|GT|LT]
    EXPIREAT key date [NX|XX|GT|LT]; PEXPIREAT key millidate [NX|XX|GT|LT]

    GET string; GETDEL string; GETEX string [{_TIME}|PERSIST]; GETRANGE string index index; SUBSTR string index index
    STRLEN string; GETSET string value; APPEND string value; SETRANGE string index value; MGET {{key}}
    SET string value [NX|XX] [GET] [{_TIME}|KEEPTTL]; SETEX string seconds value; PSETEX string milliseconds value
    SETNX string value; INCR string; INCRBY string index; INCRBYFLOAT string score; DECR string; DECRBY string index
    MSET {{string value}}; MSETNX {{string value}}; LCS string string [LEN|IDX|IDX MINMATCHLEN count WITHMATCHLEN]

    HGET hash member; HMGET hash {{member}}; HGETALL hash; HKEYS hash; HVALS hash; HLEN hash; HSTRLEN hash member
    HEXISTS hash member; HSCAN hash {_WHOLE} [MATCH pattern]; HSET hash {{member value}}; HMSET hash {{member value}}
    HSETNX hash member value; HDEL hash {{member}}; HINCRBY hash member index; HINCRBYFLOAT hash member score

    SADD set {{member}}; SREM set {{member}}; SCARD set; SISMEMBER set member; SMISMEMBER set {{member}}; SMEMBERS set
    SSCAN set {_WHOLE} [MATCH pattern]; SDIFF {{set}}; SINTER {{set}}; SUNION {{set}}; SMOVE set set member
    SDIFFSTORE set {{set}}; SINTERSTORE set {{set}}; SUNIONSTORE set {{set}}; SINTERCARD 2 set set [LIMIT count]

    ZADD zset [NX|XX] [GT|LT] [CH] [INCR] {{score member}}; ZINCRBY zset score member; ZREM zset {{member}}
    ZPOPMIN zset [count]; ZPOPMAX zset [count]; ZMPOP 2 zset zset (MIN|MAX) [COUNT count]; ZCARD zset
    ZREMRANGEBYLEX zset lex lex; ZREMRANGEBYRANK zset index index; ZREMRANGEBYSCORE zset bound bound
    ZCOUNT zset bound bound; ZLEXCOUNT zset lex lex; ZSCORE zset member; ZMSCORE zset {{member}}
    ZRANK zset member [WITHSCORE]; ZREVRANK zset member [WITHSCORE]; ZSCAN zset {_WHOLE} [MATCH pattern]
    ZRANGE zset (index index|0 -1) {_RANGE} [WITHSCORES]; ZRANGESTORE zset zset (index index|0 -1) {_RANGE}
    ZRANGEBYLEX zset lex lex [LIMIT index index]; ZREVRANGEBYLEX zset lex lex; ZREVRANGE zset index index [WITHSCORES]
    ZRANGEBYSCORE zset bound bound [WITHSCORES] [LIMIT index index]; ZREVRANGEBYSCORE zset bound bound [WITHSCORES]
    ZDIFF 2 zset (zset|set) [WITHSCORES]; ZDIFFSTORE zset 2 zset (zset|set); ZINTERCARD 2 zset (zset|set) [LIMIT count]
    ZINTER 2 zset (zset|set) {_WEIGHED} [WITHSCORES]; ZINTERSTORE zset 2 zset (zset|set) {_WEIGHED}
    ZUNION 2 zset (zset|set) {_WEIGHED} [WITHSCORES]; ZUNIONSTORE zset 2 zset (zset|set) {_WEIGHED}
"""
# They come more often, so that the other commands have something to work on.
_FILLING_FORMS = """
    SET string value [PX milliseconds]; HSET hash {member value}; SADD set {member}; ZADD zset {score member}
    PEXPIRE key milliseconds
"""
_SCRIPT_FORMS = """
    EVAL script 1 string value; EVAL_RO script 1 string value; EVALSHA sha 1 string value; EVALSHA_RO sha 1 string value
"""
_OWN_FORMS = f"""
    HELLO; HELLO (2|3|3|4|X) [AUTH user value|SETNAME member|AUTH value|NONSENSE]
    AUTH [user] value; SELECT (0|0|0|1|16); RESET; QUIT
    INFO [SERVER|CLUSTER]; WAIT (0|1) (1|-1); CLIENT (SETNAME member|GETNAME|GETNAME|ID|SETINFO LIB-NAME APP)
    SCRIPT (LOAD script|EXISTS sha sha); SCAN {_WHOLE} [MATCH pattern] [TYPE type]; KEYS pattern
    FLUSHDB [SYNC|ASYNC]; FLUSHALL [SYNC|ASYNC]
    EXEC; DISCARD; UNWATCH; FENCE key member; LOCK lock owner 3600000 [0]; RENEW lock owner 3600000; UNLOCK lock owner
    (LPUSH|XADD|SPOP|HEXPIRE|FCALL|CLUSTER|NONSENSE) key value
"""
_LISTENING_FORMS = """
    SUBSCRIBE {channel}; PSUBSCRIBE {pattern}; UNSUBSCRIBE [channel|channel channel]; PUNSUBSCRIBE [pattern]
    (PING|PING value|GET string|RESET|HELLO 2|HELLO 3)
"""

CALLING_SCRIPT = b"""
local replies, first = {}, 2
while first <= #ARGV do
    local last = first + tonumber(ARGV[first])
    replies[#replies + 1] = redis[ARGV[1]](unpack(ARGV, first + 1, last))
    first = last + 1
end
return replies
"""
"""Its arguments are `call` or `pcall`, and then commands, each behind the number of its words."""
_SCRIPTS = (
    b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0",
    b"redis.call('append', KEYS[1], ARGV[1]) error('after a write')",
    b"redis.setresp(3) return {redis.call('get', KEYS[1]), true, {double = 0.1}, {map = {a = 1}}}",
    b"return {KEYS, ARGV, 1.9, false, {ok = 'fine'}, {err = 'BAD luck'}, {{{}}}, cjson.encode(ARGV)}",
    b"return redis.error_reply('MINE ' .. #ARGV[1])",
)
LOADED_SCRIPTS = (CALLING_SCRIPT, *_SCRIPTS)
_BROKEN_SCRIPT = b"return ("

_KEYS = {
    "string": [b"s", b"", "é *[".encode()],
    "hash": [b"h", b"h/\\"],
    "set": [b"e", b"e?", b"{e}"],
    "zset": [b"z", b"z]", b"z-"],
}
KEYS = [key for keys in _KEYS.values() for key in keys]
_MEMBERS = [b"a", b"b", b"1", b"10", b"9", b"01", b"", b"\xff\0\r\n", b"a b"]


def sha_of(script):
    return hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()


_POOLS = {
    "member": _MEMBERS,
    # The last two look like what the gateway stores.
    "value": [
        *_MEMBERS,
        b"1.5",
        b"9223372036854775807",
        b"x" * 70,
        b"\xffredpaxos:",
        b"\xffredpaxos:set:\x91\xc4\x01a",
    ],
    "index": b"0 0 1 2 5 -1 -1 -2 -9".split(),
    "count": b"0 1 1 2 9".split(),
    "score": b"0 1 1 2 -1 -0 0.1 3.0e3 1e308 5e-324 9007199254740993 inf -inf".split(),
    "bound": b"-inf -inf +inf +inf 0 1 (1 (0.1".split(),
    "lex": b"- - + + [a (a [9".split(),
    "channel": [b"news", b"new", b"a", b"", "é".encode()],
    "pattern": [
        b"*",
        b"*",
        b"new*",
        b"?",
        b"??",
        b"[a-h]*",
        b"[^e]*",
        b"*\\?",
        b"z[]-]",
        b"*[",
        b"h/\\",
        b"\xc3*",
        b"",
    ],
    "type": b"string hash SET zset list".split(),
    "user": [b"default", b"nobody"],
    "lock": [b"one", b"two"],
    "owner": [b"me", b"\xffyou"],
    "script": [*_SCRIPTS, _BROKEN_SCRIPT],
    "sha": [*map(sha_of, _SCRIPTS), sha_of(_SCRIPTS[0]).upper(), sha_of(_BROKEN_SCRIPT), b"short"],
}
# It has no small number, which could become a TTL that expires during the run.
_JUNK = [
    *b"x -1 0 -0 1.5 +0 00 nan NX COUNT 9223372036854775807 9223372036854775808".split(),
    b"",
    b"\xff",
    b"\0",
    b"\n",
]
_UNSPOILED_COUNTS = {b"SCAN": 4, b"HSCAN": 5, b"SSCAN": 5, b"ZSCAN": 5}
# With these, a real server would block forever, execute half of HELLO, run a script on other keys, or lack the command.
_NEVER_SPOILED = b"WAIT HELLO EVAL EVAL_RO EVALSHA EVALSHA_RO FENCE LOCK RENEW UNLOCK".split()

TIME_STEP_SECONDS = 1000
"""Any two times differ by a multiple of this, so that it does not matter when exactly a command runs."""
_GROUP = re.compile(r"([\[({])(.*?)[\])}]")


class Request(NamedTuple):
    """A command as it is sent."""

    words: list[bytes]
    keys: tuple[bytes, ...] = ()
    calls: tuple[Request, ...] = ()  # What the calling script runs.

    @property
    def command(self):
        return self.words[0].upper()

    def __str__(self):
        return repr([b"<the calling script>" if word == CALLING_SCRIPT else word for word in self.words])


def plain(*words):
    """Return a request of these words, which may be text."""
    return Request([word if isinstance(word, bytes) else word.encode() for word in words])


class Drawing:
    """Generates the commands of one seed. Forms are drawn without replacement, so a short run covers them all."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self._decks = {}
        self._began_at = int(time.time())
        self._steps = set()

    def anything(self):
        """Return any command that leaves the connection free for the next."""
        if self.random.random() < 0.15:
            return self._deal(_OWN_FORMS)
        return self.computed()

    def computed(self):
        """Return a command that MULTI can queue."""
        chance = self.random.random()
        if chance < 0.06:
            return self._deal(_SCRIPT_FORMS)
        return self._script() if chance < 0.16 else self._data()

    def listening(self):
        """Return a command for a subscriber."""
        return self._deal(_LISTENING_FORMS)

    def one_of(self, form):
        """Return a valid command of this form."""
        names = _GROUP.sub(self._expand, form).split()
        words = [self._word(name) for name in names]
        return Request(words, tuple(word for name, word in zip(names, words, strict=True) if name in (*_KEYS, "key")))

    def _data(self):
        return self._deal(_FILLING_FORMS if self.random.random() < 0.25 else DATA_FORMS)

    def _script(self):
        calls = tuple(self._data() for _ in range(self.random.randint(1, 3)))
        keys = tuple(key for call in calls for key in call.keys)
        start = self.random.choice([[b"EVAL", CALLING_SCRIPT], [b"EVALSHA", sha_of(CALLING_SCRIPT)]])
        words = [*start, b"%d" % len(keys), *keys, self.random.choice([b"call", b"pcall"])]
        for call in calls:
            words += [b"%d" % len(call.words), *call.words]
        return Request(words, keys, calls)

    def _deal(self, forms):
        if not self._decks.get(forms):
            self._decks[forms] = [form for form in re.split(r"[;\n]", forms) if form.strip()]
            self.random.shuffle(self._decks[forms])
        request = self.one_of(self._decks[forms].pop())
        if self.random.random() < 0.1:
            request.words[0] = request.words[0].lower()
        if self.random.random() < 0.12 and request.command not in _NEVER_SPOILED:
            return self._spoiled(request)
        return request

    def _spoiled(self, request):
        """Add, change or drop one word."""
        words = list(request.words)
        place = self.random.randint(_UNSPOILED_COUNTS.get(request.command, 1), len(words))
        junk = self.random.choice(_JUNK)
        way = self.random.choice(["add", "change", "drop"])
        words[place : place + (way != "add")] = [] if way == "drop" else [junk]
        # Any word may be in a key's place now, and a script has to declare it.
        return Request(words, tuple(words[1:]))

    def _expand(self, group):
        bracket, choices = group[1], group[2].split("|")
        if bracket == "{":
            return " ".join(choices * self.random.randint(1, 3))
        is_left_out = bracket == "[" and self.random.random() < 0.6
        return "" if is_left_out else self.random.choice(choices)

    def _word(self, name):
        if name in _KEYS or name == "key":
            has_any_type = name == "key" or self.random.random() < 0.04
            return self.random.choice(KEYS if has_any_type else _KEYS[name])
        if name in ("seconds", "milliseconds", "date", "millidate"):
            seconds = self._seconds() + (self._began_at if name.endswith("date") else 0)
            return b"%d" % (seconds * 1000 if name.startswith("milli") else seconds)
        return self.random.choice(_POOLS[name]) if name.islower() else name.encode()

    def _seconds(self):
        """Return a time that no other command has had. A few are in the past."""
        step = self.random.randint(-100_000, 1_000_000)
        if not step or step in self._steps:
            return self._seconds()
        self._steps.add(step)
        return step * TIME_STEP_SECONDS
