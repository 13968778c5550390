"""Send the same random commands to two gateways and to a real server, and compare every reply.

The gateways get each pipeline first. A command that they reject for a documented limit is not sent to the server, so
that both keep the same keys. The server has to be of the same kind as the embedded Redis, because the text of errors
and scores varies.
"""

from collections import Counter
from contextlib import closing
from unittest.mock import patch

from redpaxos.gateway import limits
from redpaxos.gateway.commands import ARITIES
from tests.gateway.gateways import DEADLINE_SECONDS, RawClient, encoded
from tests.gateway.searches.differences import Reply, decoded, stated_difference, stated_refusal
from tests.gateway.searches.drawing import KEYS, LOADED_SCRIPTS, Drawing, plain

_LOCKING = (b"LOCK", b"RENEW", b"UNLOCK")
_IS_OWNER = b"""
local ask = ({hash = 'HEXISTS', set = 'SISMEMBER', zset = 'ZSCORE'})[redis.call('TYPE', KEYS[1]).ok]
if not ask then return redis.call('GET', KEYS[1]) == ARGV[1] and 1 end
local found = redis.call(ask, KEYS[1], ARGV[1])
return found and found ~= 0 and 1
"""
_MOST_FOR_ALL_COUNT = 4000
"""This many commands cover each form several times."""
_END = b"end of the replies"
_QUEUED = Reply(b"+", b"QUEUED")


class DifferenceError(AssertionError):
    """The gateway's reply differs from the server's, and no documented difference explains it."""


class _Pair:
    """A connection to a gateway, and one to the server."""

    def __init__(self, gateway, server):
        self.port = gateway
        self._server = server
        self._connect()

    def _connect(self):
        self.ours = RawClient(self.port.number)
        self.theirs = RawClient(self._server.port)

    def renew(self):
        self.close()
        self._connect()

    def close(self):
        self.ours.close()
        self.theirs.close()


def _ask(client, requests):
    """Send a pipeline, and return its replies."""
    client.socket.sendall(b"".join(encoded(*request.words) for request in requests))
    return [decoded(client.read()) for _ in requests]


def _ask_listener(client, *requests):
    """Return everything that a subscriber receives until these requests are answered, each perhaps many times."""
    for request in (*requests, plain("PING", _END)):
        client.send(*request.words)
    replies = []
    while _END not in (data := client.read()):
        replies.append(decoded(data))
    return replies


class Comparison:
    """One seed's run, on an empty cluster and an empty server. Only the first gateway has subscribers."""

    def __init__(self, gateways, server, seed):
        self.sent = Counter()  # By command.
        self.excused = Counter()  # By the name of the difference.
        self._drawing = Drawing(seed)
        self._random = self._drawing.random
        self._callers = [_Pair(gateway, server) for gateway in (*gateways, gateways[0])]
        self._listeners = [_Pair(gateways[0], server) for _ in range(2)]
        self._is_valkey = b"valkey_version" in self._callers[0].theirs("INFO", "server")
        self._holders = {}  # The owner and the token of each lock that is held.
        self._last_tokens = Counter()  # By lock. The locks of one commit have the same token.
        self._trail = []

    def run(self, count):
        """Compare at least `count` commands, covering the command table, then all keys. Raises DifferenceError."""
        # On a busy machine the gateway would stop a script, or give up on a command.
        long_timeouts = patch.multiple(limits, SCRIPT_SECONDS=DEADLINE_SECONDS, ANSWER_SECONDS=DEADLINE_SECONDS)
        with closing(self), long_timeouts:
            self._pipeline(self._callers[0], [plain("SCRIPT", "LOAD", script) for script in LOADED_SCRIPTS])
            for pair in (self._callers[1], self._listeners[1]):
                self._pipeline(pair, [plain("HELLO", "3")])
            episodes = [self._commands] * 5 + [self._transaction, self._watched_transaction, self._listen]
            while (missing := ARITIES.keys() - self.sent.keys()) or self.sent.total() < count:
                assert not missing or self.sent.total() < _MOST_FOR_ALL_COUNT, f"never drawn: {missing}"
                self._random.choice(episodes)(self._random.choice(self._callers))
                self._compare_messages()
            self._compare_keys()

    def close(self):
        for pair in (*self._callers, *self._listeners):
            pair.close()

    # ---- episodes ----------------------------------------------------------------------------------------------------

    def _commands(self, pair):
        """Compare a pipeline. A wrong TTL shows only in the reply to PTTL."""
        requests = []
        for _ in range(self._random.randint(1, self._random.choice([6, 6, 40]))):
            request = self._drawing.anything()
            requests.append(request)
            if request.command == b"QUIT":
                self._pipeline(pair, requests)
                self._expect(request, pair.ours.read(), pair.theirs.read())
                pair.renew()
                return
            if request.keys and self._random.random() < 0.3:
                requests.append(plain("PTTL", request.keys[0]))
        self._pipeline(pair, requests)

    def _watched_transaction(self, pair):
        watch = self._drawing.one_of("WATCH {key}")
        self._pipeline(pair, [watch])
        absent_keys = self._absent(pair, watch.keys)
        self._pipeline(self._random.choice(self._callers), [self._drawing.computed() for _ in range(3)])
        self._transaction(pair, may_miss=bool(self._absent(pair, absent_keys)))

    def _transaction(self, pair, *, may_miss=False):
        """Compare a whole MULTI block. With `may_miss`, a watched key was absent and still is."""
        queued = [self._drawing.computed() for _ in range(self._random.randint(0, 4))]
        # The gateway queues a word more for these two, as Redis 7.2 does. Redis 7.0 would abort the transaction.
        queued = [each for each in queued if each.command not in (b"ZRANK", b"ZREVRANK") or len(each.words) <= 3]
        if self._random.random() < 0.2:
            odd = self._drawing.one_of("(MULTI|WATCH key|UNWATCH|KEYS pattern|SELECT 1|NONSENSE)")
            queued.insert(self._random.randint(0, len(queued)), odd)
        end = self._drawing.one_of("(EXEC|EXEC|EXEC|EXEC|EXEC|EXEC|EXEC|DISCARD|RESET)")
        requests = [plain("MULTI"), *queued]
        *replies, ours = self._send(pair, [*requests, end])
        for request, reply in zip(requests, replies, strict=True):
            if self._is_refused([request], reply):
                pair.theirs("NONSENSE")  # So the server's transaction fails too.
            elif self._is_valkey and request.command in (b"MULTI", b"WATCH") and reply.is_error:
                self.excused["a transaction goes on after a second MULTI or a WATCH, as in Redis and not Valkey"] += 1
            else:
                self._compare(pair, request, reply, *_ask(pair.theirs, [request]))
        queued = [request for request, reply in zip(requests, replies, strict=True) if reply == _QUEUED]
        if self._is_refused(queued, ours):
            pair.theirs("DISCARD")
            return
        (theirs,) = _ask(pair.theirs, [end])
        if may_miss and ours.is_list and theirs.content is None:
            self.excused["WATCH misses a key that one command has made and removed again"] += 1
            theirs = _ask(pair.theirs, [plain("MULTI"), *queued, end])[-1]
        self._compare_each(pair, end, queued, ours, theirs)

    def _listen(self, _caller):
        pair = self._random.choice(self._listeners)
        request = self._drawing.listening()
        self._note(pair, [request])
        ours = _ask_listener(pair.ours, request)
        if self._is_refused([request], ours[0]):
            return
        theirs = _ask_listener(pair.theirs, request)
        self._expect(request, len(ours), len(theirs))
        if len(ours) == 1:
            self._compare(pair, request, ours[0], theirs[0])
        elif len(request.words) == 1:  # It ends all subscriptions, in no promised order.
            self._expect(request, _by_column(ours), _by_column(theirs))
        else:
            self._expect(request, ours, theirs)

    def _compare_messages(self):
        """Wait for the messages that the server's subscribers received. A surplus one shows up as a later reply."""
        for pair in self._listeners:
            theirs = _ask_listener(pair.theirs)
            ours = [decoded(pair.ours.read()) for _ in theirs]
            # The patterns that match one message have no order, but each subscription's messages have.
            self._expect(
                "messages", *(sorted(each, key=lambda message: message.content[:2]) for each in (ours, theirs))
            )

    def _compare_keys(self):
        readers = {b"string": ["GET"], b"hash": ["HGETALL"], b"set": ["SMEMBERS"], b"zset": ["ZSCAN", "0"]}
        pair = self._callers[0]
        for database in "01":
            self._pipeline(pair, [plain("SELECT", database), plain("KEYS", "*")])
            for key, kind in zip(KEYS, _ask(pair.theirs, [plain("TYPE", key) for key in KEYS]), strict=True):
                if kind.content in readers:
                    command, *rest = readers[kind.content]
                    self._pipeline(pair, [plain(command, key, *rest), plain("PTTL", key)])

    # ---- comparing ---------------------------------------------------------------------------------------------------

    def _pipeline(self, pair, requests):
        for request, ours in zip(requests, self._send(pair, requests), strict=True):
            if self._is_refused([request], ours):
                continue
            if request.command in _LOCKING:
                self._check_lock(request, ours)
            elif request.command == b"FENCE":
                theirs = decoded(pair.theirs("EVAL", _IS_OWNER, 1, *request.words[1:]))
                self._expect(request, Reply(b":", b"1") if ours.kind == b":" else ours, theirs)
            else:
                self._compare(pair, request, ours, *_ask(pair.theirs, [request]))

    def _compare(self, pair, request, ours, theirs, *, is_in_script=False):
        if ours == theirs:
            return
        if request.calls:
            self._compare_each(pair, request, request.calls, ours, theirs, is_in_script=True)
            return
        name = stated_difference(request, ours, theirs)
        if request.command == b"PUBLISH" and theirs.kind == b":":
            if is_in_script and ours == Reply(b":", b"1"):
                name = "PUBLISH returns 1 inside a script"
            elif pair.port is not self._listeners[0].port and ours == Reply(b":", b"0"):
                name = "PUBLISH counts the subscribers of its own gateway"
        if name is None:
            self._expect(request, ours, theirs)
        self.excused[name] += 1

    def _compare_each(self, pair, request, parts, ours, theirs, **options):
        """Compare the replies to a script or to EXEC, which have an element for each of their parts."""
        if not (ours.is_list and theirs.is_list and len(ours.content) == len(theirs.content) == len(parts)):
            self._expect(request, ours, theirs)
            return
        for part, our_part, their_part in zip(parts, ours.content, theirs.content, strict=True):
            self._compare(pair, part, our_part, their_part, **options)

    def _check_lock(self, request, ours):
        """Check a lock command against a table of holders, because no real server has these commands."""
        name, owner = request.words[1:3]
        if request.command == b"LOCK" and name not in self._holders:
            self._expect(request, ours.kind == b":" and int(ours.content) > self._last_tokens[name], True)
            self._last_tokens[name] = int(ours.content)
            self._holders[name] = (owner, ours.content)
        holder, token = self._holders.get(name, (None, None))
        if request.command == b"LOCK":
            self._expect(request, ours.content, token if holder == owner else None)
        else:
            self._expect(request, ours, Reply(b":", b"%d" % (holder == owner)))
        if request.command == b"UNLOCK" and holder == owner:
            del self._holders[name]

    def _is_refused(self, requests, ours):
        name = stated_refusal(requests, ours)
        if name is not None:
            self.excused[name] += 1
        return name is not None

    def _absent(self, pair, keys):
        return [key for key in keys if pair.theirs("EXISTS", key) == b":0\r\n"]

    def _send(self, pair, requests):
        self._note(pair, requests)
        return _ask(pair.ours, requests)

    def _note(self, pair, requests):
        self.sent.update(request.command for request in requests)
        number = (*self._callers, *self._listeners).index(pair)
        self._trail += [(number, request) for request in requests]

    def _expect(self, request, ours, theirs):
        if ours != theirs:
            trail = "\n".join(f"  connection {number}: {each}" for number, each in self._trail[-12:])
            raise DifferenceError(f"{request}\nport:   {ours!r}\nserver: {theirs!r}\nthe last commands:\n{trail}")


def _by_column(confirmations):
    return [sorted(column) for column in zip(*(each.content for each in confirmations), strict=True)]
