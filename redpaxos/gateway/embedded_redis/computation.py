"""One computation: load the keys into the embedded Redis, run the commands, read the keys back, and delete them.

The server's keyspace events show which keys the commands changed, and whether they set a key's TTL. The TTL that is
read back cannot show that, because it counts down while the commands run.
"""

import math
import re
import time
from typing import NamedTuple

from redpaxos.gateway import limits, resp
from redpaxos.gateway.commands import SCRIPT_COMMANDS
from redpaxos.gateway.contents import HASH, SET, STRING, ZSET, Contents, from_value, to_value
from redpaxos.gateway.embedded_redis.framing import single_reply
from redpaxos.gateway.embedded_redis.process import MARK_CHANNEL, SCRIPT_USER, Section
from redpaxos.gateway.refusals import RefusalError, shown

SECTION_COUNT = 2
"""One section for the events of loading the keys, and one for those of the commands."""

# For each key, the reply has its type, its TTL in milliseconds, its expiry time, a word count, and those words.
_READ_BACK = b"""
local found = {}
for _, key in ipairs(KEYS) do
    local kind, words = redis.call('TYPE', key).ok, {}
    if kind == 'string' then words = {redis.call('GET', key)}
    elseif kind == 'hash' then words = redis.call('HGETALL', key)
    elseif kind == 'set' then words = redis.call('SMEMBERS', key)
    elseif kind == 'zset' then words = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES') end
    local left = kind == 'none' and -2 or redis.call('PTTL', key)
    found[#found + 1] = kind
    found[#found + 1] = string.format('%.0f', left)
    found[#found + 1] = left < 0 and '0' or string.format('%.0f', redis.call('PEXPIRETIME', key))
    found[#found + 1] = tostring(#words)
    for _, word in ipairs(words) do found[#found + 1] = word end
end
redis.call('PUBLISH', ARGV[1], '')
if #KEYS > 0 then redis.call('DEL', unpack(KEYS)) end
return found
"""
_MARK = resp.word_list([b"PUBLISH", MARK_CHANNEL, b""])
_AS_SCRIPT_USER = resp.word_list([b"AUTH", SCRIPT_USER, b"none"])
_AS_GATEWAY = resp.word_list([b"AUTH", b"default", b"none"])
_LOADERS = {STRING: b"SET", HASH: b"HSET", SET: b"SADD", ZSET: b"ZADD"}
_EVENT = b"__keyevent@0__:"
_TIME_SET = _EVENT + b"expire"
_EXPIRED = _EVENT + b"expired"
_LONGEST_GRACE_MILLISECONDS = 1000
_SCANS = (b"HSCAN", b"SSCAN", b"ZSCAN")
_WHOLE = [b"COUNT", b"%d" % (100 * limits.ELEMENT_COUNT)]
"""Makes a scan finish in one call. A cursor would be meaningless to the next computation."""
_BEFORE_WILDCARD = re.compile(rb"(?=[*?\[\]\\])")
_CONTROL_BLANK = re.compile(rb"[\t-\r]")
_SPACE = b"[^\x01-\x1f!-\x7f\x80-\xff]"
"""ACL patterns cannot contain whitespace. This matches a space, and the zero byte, which no key contains."""
# The ACL's log has every denial, even one that the script has caught. Equal denials share an entry, so the two
# probes cannot hide a third.
_READ_DENIAL = resp.word_list([b"ACL", b"LOG", b"3"])
_CLEAR_DENIALS = resp.word_list([b"ACL", b"LOG", b"RESET"])
_NO_DENIAL = resp.array([])
_DENIED_NAME = re.compile(rb"\r\nobject\r\n\$\d+\r\n([^\r]*)")
# Libraries try SELECT and INFO with redis.pcall, because some servers lack them. Neither reads or writes a key.
_DENIED_PROBE = re.compile(
    rb"\r\nreason\r\n\$7\r\ncommand\r\n\$7\r\ncontext\r\n\$\d+\r\n\w+\r\n\$6\r\nobject\r\n\$\d\r\n(?:select|info)\r\n"
)
_NO_MEMORY = re.compile(rb"-ERR (Error running script[^\r]*)?not enough memory")
# These commands can make a huge string. Scripts run with the default limit, so that ours never stops one halfway.
_GROWING = (b"APPEND", b"SETRANGE")
_LIMIT_STRINGS = resp.word_list([b"CONFIG", b"SET", b"proto-max-bulk-len", b"%d" % limits.READ_BYTES])
_RESTORE_STRING_LIMIT = resp.word_list([b"CONFIG", b"SET", b"proto-max-bulk-len", b"512mb"])
_DATE_TOLERANCE_MILLISECONDS = 1000
"""A key's absolute expiry is ignored if it differs from the store's by more than this: a clock has jumped or paused."""


class Instruction(NamedTuple):
    """A command for the embedded Redis, with its name in upper case."""

    words: list[bytes]
    keys: list[bytes]


class Loaded(NamedTuple):
    """A key that exists before the commands."""

    value: bytes
    ends_at: float  # Monotonic time; infinity if the key has no TTL.
    date: int = 0  # The `date` of the KeyWrite that set the TTL, if known.


class KeyWrite(NamedTuple):
    """The new state of a key that the commands changed."""

    name: bytes
    value: bytes | None  # None removes the key.
    seconds: float | None  # The new TTL, or infinity for none. None keeps the current TTL.
    date: int = 0  # When a new TTL expires, in Unix milliseconds. The store keeps only the duration.


class Computed(NamedTuple):
    """The result of a computation."""

    replies: list[bytes]  # One for each instruction.
    writes: list[KeyWrite]
    messages: Section


class UnexpectedOutputError(Exception):
    """The embedded Redis sent an unexpected reply, so it may have retained state from this computation."""


class Computation:
    """Commands to compute on given keys. A key that is not `loaded` does not exist."""

    def __init__(self, instructions: list[Instruction], loaded: dict[bytes, Loaded], protocol: int) -> None:
        self.protocol = protocol
        # The scripts that the embedded Redis compiles, for EVAL or SCRIPT LOAD.
        self.scripts = [words[1] for words, _ in instructions if words[0] in SCRIPT_COMMANDS]
        self.scripts += [words[2] for words, _ in instructions if words[0] == b"SCRIPT"]
        self._keys = list(dict.fromkeys(key for instruction in instructions for key in instruction.keys))
        self._ends = {name: key.ends_at for name, key in loaded.items() if key.ends_at < math.inf}
        self._loads = [_load_command(name, key.value) for name, key in loaded.items()]
        self._commands = [_MARK]
        self._places: list[int] = []  # The indexes of the instructions among the commands.
        self._script_places: list[int] = []
        self._dates: dict[bytes, int] = {}
        for instruction in instructions:
            self._add(instruction)
            if self._ends and _uses_dates(instruction.words):
                self._dates |= {name: loaded[name].date for name in instruction.keys if name in self._ends}
        self._commands.append(resp.word_list([b"EVAL", _READ_BACK, b"%d" % len(self._keys), *self._keys, MARK_CHANNEL]))
        # Only the store expires keys. An overdue key is loaded with this TTL, so that it outlasts the computation.
        self._grace_milliseconds = 1
        self._milliseconds: dict[bytes, int] = {}  # The TTLs with which the keys were last loaded.
        self._sent_at = 0.0  # Wall-clock time, on which the embedded Redis bases its TTLs.

    def request(self) -> list[bytes]:
        """Return the commands to send now. Pass their outputs to result()."""
        now = time.monotonic()
        self._sent_at = time.time()
        self._milliseconds = {
            name: max(self._grace_milliseconds, int((ends_at - now) * 1000)) for name, ends_at in self._ends.items()
        }
        times = [self._expiry_command(name) for name in self._ends]
        return self._loads + times + self._commands

    def result(self, outputs: list[bytes], loading: Section, running: Section) -> Computed | None:
        """Return the result, or None if the request must be resent, for example because a loaded key expired.

        Raises RefusalError if the result must not be committed, and UnexpectedOutputError if the output is unexpected.
        """
        first = len(outputs) - len(self._commands)
        places = [first + place for place in self._places]
        for place, output in enumerate(outputs):
            if output.startswith(b"-") and place not in places:
                raise UnexpectedOutputError(f"unexpected reply from the embedded Redis: {shown(output)}")
        if self._has_lost_key(loading, running):
            return None
        for place in self._script_places:
            reply, _, denial = outputs[first + place : first + place + 3]
            if denial != _NO_DENIAL and _has_only_caught_probes(reply, denial):
                continue
            if denial != _NO_DENIAL and _CLEAR_DENIALS not in self._loads:
                # The denial may be from an earlier computation. Denials are rare, so only a retry clears the log.
                self._loads.append(_CLEAR_DENIALS)
                return None
            _require_whole_script(reply, denial)
        events = [(channel, key) for channel, key in running if channel.startswith(_EVENT)]
        messages = [(channel, message) for channel, message in running if not channel.startswith(_EVENT)]
        writes = self._writes(events, outputs[-1]) if events else []
        return Computed([single_reply(outputs[place]) for place in places], writes, messages)

    def _add(self, instruction: Instruction) -> None:
        """Add the commands for one instruction.

        A script also gets an ACL, because only scripts can use undeclared keys.
        """
        words = instruction.words
        after = []
        if words[0] in SCRIPT_COMMANDS:
            rules = [b"ACL", b"SETUSER", SCRIPT_USER, b"resetkeys", *map(_rule_for, instruction.keys)]
            self._commands += [resp.word_list(rules), _AS_SCRIPT_USER]
            self._script_places.append(len(self._commands))
            after = [_AS_GATEWAY, _READ_DENIAL]
        elif words[0] in _GROWING:
            self._commands.append(_LIMIT_STRINGS)
            after = [_RESTORE_STRING_LIMIT]
        self._places.append(len(self._commands))
        self._commands += [resp.word_list(_as_whole_scan(words) if words[0] in _SCANS else words), *after]

    def _expiry_command(self, name: bytes) -> bytes:
        """Return the command that sets a loaded key's expiry.

        The expiry is set as an absolute time if one of the client's commands might depend on the exact timestamp.
        """
        left = self._milliseconds[name]
        until_date = self._dates.get(name, 0) - math.ceil(self._sent_at * 1000)
        if until_date > self._grace_milliseconds and abs(until_date - left) <= _DATE_TOLERANCE_MILLISECONDS:
            self._milliseconds[name] = until_date
            return resp.word_list([b"PEXPIREAT", name, b"%d" % self._dates[name]])
        return resp.word_list([b"PEXPIRE", name, b"%d" % left])

    def _has_lost_key(self, loading: Section, running: Section) -> bool:
        """Return whether a loaded key has expired. If so, extend the grace period for the retry."""
        if not self._milliseconds:
            return False
        passed_milliseconds = (time.time() - self._sent_at) * 1000 + 1
        last_events = {key: channel for channel, key in loading}
        # Valkey emits the same event when a command sets an expiry in the past, so check the clock too.
        has_lost = any(
            last_events.get(name) != _TIME_SET or ((_EXPIRED, name) in running and left <= passed_milliseconds)
            for name, left in self._milliseconds.items()
        )
        if has_lost:
            self._grace_milliseconds = min(2 * math.ceil(abs(passed_milliseconds)), _LONGEST_GRACE_MILLISECONDS)
        return has_lost

    def _writes(self, events: Section, read_back: bytes) -> list[KeyWrite]:
        """Return the new state of each key that the keyspace events report as changed."""
        changed = {key for _, key in events}
        if not changed.issubset(self._keys):
            raise UnexpectedOutputError("the script changed an undeclared key")
        timed = {key for channel, key in events if channel == _TIME_SET}
        words = resp.words_in(read_back)
        writes = []
        end = 0
        for name in self._keys:
            kind, milliseconds, date, count = words[end : end + 4]
            start = end + 4
            end = start + int(count)
            if name in changed:
                value = to_value(Contents(kind, words[start:end])) if kind in _LOADERS else None
                seconds = _seconds(int(milliseconds), is_set=name in timed)
                writes.append(KeyWrite(name, value, seconds, max(0, int(date))))
        return writes


def _load_command(name: bytes, value: bytes) -> bytes:
    kind, words = from_value(value)
    # ZADD takes a score before its member.
    return resp.word_list([_LOADERS[kind], name, *(reversed(words) if kind == ZSET else words)])


def _rule_for(key: bytes) -> bytes:
    """Return an ACL rule that allows exactly this key."""
    if _CONTROL_BLANK.search(key):
        raise RefusalError(f"a script key must not contain a tab or newline, found {shown(key)}")
    return b"~" + b"\\".join(_BEFORE_WILDCARD.split(key)).replace(b" ", _SPACE)


def _as_whole_scan(words: list[bytes]) -> list[bytes]:
    """Append a large COUNT to a scan, so that it finishes in one call.

    The scan is unchanged if its last option lacks an argument, because that option would consume the appended COUNT.
    """
    # The options follow the command, its key and its cursor.
    options = iter(words[3:])
    for option in options:
        takes_argument = option.upper() in (b"MATCH", b"COUNT")
        if takes_argument and next(options, None) is None:
            return words
    return words + _WHOLE


def _seconds(milliseconds: int, *, is_set: bool) -> float | None:
    """Return the `seconds` of a KeyWrite, given the key's PTTL after the commands."""
    if milliseconds < 0:
        return math.inf
    if not is_set:
        return None
    if milliseconds > limits.TIME_SECONDS * 1000:
        raise RefusalError("a TTL may be at most 100 years, so nothing was changed")
    return max(1, milliseconds) / 1000


def _uses_dates(words: list[bytes]) -> bool:
    """Return whether a command may read or compare a key's absolute expiry time."""
    text = b" ".join(words).upper() if words[0] in SCRIPT_COMMANDS else words[0]
    return b"EXPIRETIME" in text or b"EXPIREAT" in text


def _has_only_caught_probes(reply: bytes, denials: bytes) -> bool:
    """Return whether a script ran to completion, and no command other than SELECT or INFO was denied."""
    probe_count = len(_DENIED_PROBE.findall(denials))
    return not reply.startswith(b"-") and probe_count == denials.count(b"\r\nreason\r\n")


def _require_whole_script(reply: bytes, denial: bytes) -> None:
    """Raise RefusalError if a restriction of the gateway blocked one of a script's steps.

    Redis would have run the whole script. A partial run might leave a lock without its TTL.
    """
    if denial != _NO_DENIAL:
        rule = "a script may use only its declared keys and data commands"
        name = b", ".join(_DENIED_NAME.findall(denial))
        raise RefusalError(f"{rule}, so nothing was changed: it used {shown(name)}")
    if _NO_MEMORY.match(reply):
        raise RefusalError("the script ran out of memory, so nothing was changed")
