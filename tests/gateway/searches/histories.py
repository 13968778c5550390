"""Record the history of clients of two gateways while processes are killed, and check that it is linearizable.

-TRYAGAIN counts as not done. After -UNKNOWN or a closed connection, a command may take effect at any later time. No key
has a TTL that expires during a run.
"""

import itertools
import os
import random
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

from redpaxos.simulation.linearizability.check import Linearizable, check
from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome
from redpaxos.simulation.linearizability.models import KeyValueModel
from redpaxos.simulation.linearizability.models.sum import Sum
from tests.gateway.gateways import ProcessGateway, RawClient, encoded
from tests.gateway.searches.differences import decoded
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.servers import RedisServer, free_port

FAULTS = ("leader", "port", "calculator", "redis", "outage")
"""What is killed. In an outage, Redis stays away until a gateway has given up on a command."""

_CLIENT_COUNT = 6
_TIMEOUT_SECONDS = 60.0
_PAUSE_SECONDS = 0.02
_HOUR_MILLISECONDS = 3_600_000
_COUNTER = "counter"
_SWAP = """
if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
if ARGV[2] then redis.call('set', KEYS[1], ARGV[2]) else redis.call('del', KEYS[1]) end
return 1
"""
_NO_ANSWER = object()


class _NotDoneError(Exception):
    """The command has had no effect, and never will."""


class _UnknownError(Exception):
    """The command may take effect."""


class _Caller:
    """A client that sends each operation to any gateway. It repeats no command but UNLOCK."""

    def __init__(self, name, numbers, seed, crowd):
        self.operations = []
        self._name = name
        self._numbers = numbers
        self._random = random.Random(f"{seed} {name}")
        self._crowd = crowd
        self._values = (f"{name}-{count}" for count in itertools.count())
        self._connections = {}
        self._number = numbers[0]  # Of the gateway that is being used.
        self._seen = {}  # What each key had when this client last read or wrote it.

    def run(self):
        on_a_key = [self._get, self._get, self._set, self._delete, self._acquire, self._swap, self._watch, self._fence]
        others = [self._count, self._count, self._write_both, self._read_both, self._hold_lock]
        others += [self._pipeline, self._pipeline, self._write_in_order, self._read_order]
        try:
            while not self._crowd.is_over.wait(self._random.random() * self._crowd.pause_seconds):
                self._number = self._random.choice(self._numbers)
                with suppress(_NotDoneError, _UnknownError):
                    self._random.choice(on_a_key + others)(self._random.choice("ab"), next(self._values))
        finally:
            for connection in self._connections.values():
                connection.close()

    # ---- operations, each with a key and a new value -----------------------------------------------------------------

    def _get(self, key, _value):
        self._seen[key] = self._record(key, ("get",), lambda: self._ask("GET", key))

    def _set(self, key, value):
        self._record(key, ("put", value), lambda: self._ask("SET", key, value) and None)
        self._seen[key] = value

    def _delete(self, key, _value):
        self._record(key, ("delete",), lambda: bool(self._ask("DEL", key)))

    def _acquire(self, key, value):
        words = ("SET", key, value, "NX", "PX", _HOUR_MILLISECONDS)
        self._record(key, ("compare_and_set", None, value), lambda: bool(self._ask(*words)))

    def _swap(self, key, value):
        """As a library's script releases or extends its lock."""
        expected = self._seen.get(key) or "nothing"
        value = self._random.choice([value, None])
        words = ("EVAL", _SWAP, 1, key, expected, *filter(None, [value]))
        self._record(key, ("compare_and_set", expected, value), lambda: bool(self._ask(*words)))

    def _watch(self, key, value):
        """Write the key if its value is still what was read after WATCH."""

        def execute():
            if self._ask("EXEC") is None:
                raise _NotDoneError  # The key may have the same value again, so this reveals nothing about it.
            return True

        self._ask("UNWATCH")
        self._ask("WATCH", key)
        self._get(key, value)
        self._ask("MULTI")
        self._ask("SET", key, value)
        self._record(key, ("compare_and_set", self._seen[key], value), execute)

    def _fence(self, key, _value):
        owner = self._seen.get(key) or "nothing"
        invoked = time.monotonic_ns()
        token = self._ask("FENCE", key, owner)
        if token is None:
            self._note(key, ("compare_and_set", owner, owner), invoked, False)
        else:
            self._note(key, ("get",), invoked, (owner, token))

    def _count(self, _key, _value):
        self._record(_COUNTER, ("add", 1), lambda: self._ask("INCR", _COUNTER))

    def _write_both(self, _key, value):
        self._record("both", ("put", value), lambda: self._ask("MSET", "left", value, "right", value) and None)

    def _read_both(self, _key, _value):
        def read():
            left, right = self._ask("MGET", "left", "right")
            return left if left == right else f"{left} and {right}"

        self._record("both", ("get",), read)

    def _pipeline(self, _key, _value):
        """Send several commands in one pipeline. Their increments must take effect in order."""
        steps = [self._pipeline_step() for _ in range(self._random.randint(2, 4))]
        invoked = time.monotonic_ns()
        replies = self._exchange([words for words, *_ in steps])
        counts = []
        for (words, key, operation, output_of), data in zip(steps, replies, strict=True):
            try:
                output = output_of(self._result(words, data))
            except _NotDoneError:
                continue
            except _UnknownError:
                output = _NO_ANSWER
            self._note(key, operation, invoked, output)
            if key == _COUNTER and output is not _NO_ANSWER:
                counts.append(output)
        assert counts == sorted(counts), f"not linearizable: a pipeline has counted {counts}"

    def _pipeline_step(self):
        key, value = self._random.choice("ab"), next(self._values)
        steps = [
            (("INCR", _COUNTER), _COUNTER, ("add", 1), int),
            (("GET", key), key, ("get",), lambda found: found),
            (("SET", key, value, "NX"), key, ("compare_and_set", None, value), bool),
            (("DEL", key), key, ("delete",), bool),
        ]
        return self._random.choice(steps)

    def _write_in_order(self, _key, value):
        """Write two keys in one pipeline. Unless the first write fails, nobody may see the second without it."""
        requests = [("SET", f"first:{value}", 1), ("SET", f"second:{value}", 1)]
        self._crowd.latest_pair = value
        self._result(requests[0], self._exchange(requests)[0])
        self._crowd.written_pairs.add(value)

    def _read_order(self, _key, _value):
        pair = self._crowd.latest_pair
        if self._ask("MGET", f"first:{pair}", f"second:{pair}") == [None, "1"]:
            self._crowd.reversed_pairs.add(pair)

    def _hold_lock(self, _key, owner):
        """Only an owner that receives its token counts as a holder. The tokens are the model's revisions."""
        invoked = time.monotonic_ns()
        try:
            token = self._ask("LOCK", "fair", owner, _HOUR_MILLISECONDS)
        except _UnknownError:
            self._unlock(owner)
            return
        if token is not None:
            self._note("fair", ("compare_and_set", None, owner), invoked, token)
            invoked = time.monotonic_ns()
            self._note("fair", ("compare_and_set", owner, None), invoked, self._unlock(owner))

    def _unlock(self, owner):
        """Retry until a gateway replies, and return whether the owner may have held the lock."""
        may_be_done = False
        while not self._crowd.is_over.is_set():
            self._number = self._random.choice(self._numbers)
            try:
                return bool(self._ask("UNLOCK", "fair", owner)) or may_be_done
            except _UnknownError:
                may_be_done = True
            except _NotDoneError:
                pass
        return _NO_ANSWER

    # ---- asking and recording ----------------------------------------------------------------------------------------

    def _record(self, key, operation, ask):
        """Return what `ask` returns, which is the operation's output."""
        invoked = time.monotonic_ns()
        try:
            output = ask()
        except _UnknownError:
            self._note(key, operation, invoked, _NO_ANSWER)
            raise
        self._note(key, operation, invoked, output)
        return output

    def _note(self, key, operation, invoked, output):
        if output is _NO_ANSWER:
            self.operations.append(Operation(self._name, key, operation, None, invoked, None, RecordedOutcome.UNKNOWN))
        else:
            self.operations.append(Operation(self._name, key, operation, output, invoked, time.monotonic_ns()))

    def _ask(self, *words):
        return self._result(words, *self._exchange([words]))

    def _exchange(self, requests):
        """Send a pipeline, and return its replies. Those after the connection has closed are empty."""
        connection = self._connection()
        try:
            connection.socket.sendall(b"".join(encoded(*words) for words in requests))
            replies = [connection.read() for _ in requests]
        except ConnectionError:
            replies = [b""] * len(requests)
        if not replies[-1]:
            self._connections.pop(self._number).close()
        return replies

    def _result(self, words, data):
        if not data:
            self._crowd.count("closed")
            raise _UnknownError
        if data.startswith(b"-UNKNOWN "):
            self._crowd.count("unknown")
            raise _UnknownError
        if data.startswith(b"-TRYAGAIN "):
            self._crowd.count("not done")
            raise _NotDoneError
        # A script is refused if the embedded Redis is killed under it.
        if data.startswith(b"-ERR the command was stopped, and has changed nothing"):
            raise _NotDoneError
        assert not data.startswith(b"-"), f"{words} was answered with {data}"
        self._crowd.count("done")
        if words[0] == "INCR":
            self._crowd.count(self._number)
        return _plain(decoded(data))

    def _connection(self):
        if self._number not in self._connections:
            try:
                self._connections[self._number] = RawClient(self._number)
            except ConnectionError:
                self._crowd.is_over.wait(_PAUSE_SECONDS)
                raise _NotDoneError from None
        return self._connections[self._number]


def _plain(reply):
    if reply.is_list:
        return [_plain(each) for each in reply.content]
    if reply.content is None:
        return None
    return int(reply.content) if reply.kind == b":" else reply.content.decode()


class Crowd:
    """Clients of the gateways with these numbers. Each pauses for up to `pause_seconds` between its operations."""

    def __init__(self, numbers, seed, pause_seconds=0.0):
        self.is_over = threading.Event()
        self.pause_seconds = pause_seconds
        self.counts = Counter()  # Of replies by their outcome, and of increments by their gateway's number.
        self.latest_pair = ""  # A pair is two keys that one pipeline writes.
        self.written_pairs = set()
        self.reversed_pairs = set()
        self._lock = threading.Lock()
        self._numbers = numbers
        self._callers = [_Caller(f"c{index}", numbers, seed, self) for index in range(_CLIENT_COUNT)]
        self._runs = []

    @contextmanager
    def working(self):
        with ThreadPoolExecutor(_CLIENT_COUNT) as pool:
            self._runs = [pool.submit(caller.run) for caller in self._callers]
            try:
                yield self
            finally:
                self.is_over.set()
        for run in self._runs:
            run.result()

    def count(self, what):
        with self._lock:
            self.counts[what] += 1

    def await_more(self, what, count=1):
        """Wait until this counter has risen by `count`, or a client has failed."""
        goal = self.counts[what] + count
        eventually(lambda: self.counts[what] >= goal or any(run.done() for run in self._runs), _TIMEOUT_SECONDS)

    def await_writes(self, count):
        """Wait until each gateway has acknowledged `count` more increments."""
        for number in self._numbers:
            self.await_more(number, count)

    def contradictions(self):
        """Return the verdicts that are not `linearizable`, as text."""
        operations = [operation for caller in self._callers for operation in caller.operations]
        verdicts = [
            check([each for each in operations if each.key == _COUNTER], Sum()),
            check([each for each in operations if each.key != _COUNTER], KeyValueModel()),
        ]
        reordered = [f"{pair} was seen out of order" for pair in self.written_pairs & self.reversed_pairs]
        return reordered + [verdict.text() for verdict in verdicts if not isinstance(verdict, Linearizable)]


class _Stage:
    """A server, three nodes and two gateways, all of them processes."""

    def __init__(self, stack, directory):
        self._stack = stack
        self._server = stack.enter_context(RedisServer())
        self._cluster = stack.enter_context(Cluster(self._server, directory))
        self._client = stack.enter_context(self._cluster.client())
        self._cluster.start_and_settle(self._client)
        self.ports = []
        for _ in range(2):
            self.ports.append(self._start_gateway(free_port()))

    def kill(self, fault, index, crowd):
        """Kill a process with SIGKILL, and start it again. `index` chooses the gateway."""
        gateway = self.ports[index]
        match fault:
            case "leader":
                leader = self._cluster.leader(self._client)
                self._cluster.kill(leader)
                crowd.await_writes(1)
                self._cluster.start(leader)
            case "port":
                gateway.close()
                self.ports[index] = self._start_gateway(gateway.number)
            case "calculator":
                os.kill(gateway.calculator_pid(), signal.SIGKILL)
            case "redis":
                self._server.restart()
            case "outage":
                unanswered_count = crowd.counts["unknown"] + crowd.counts["not done"]
                self._server.kill()
                eventually(lambda: crowd.counts["unknown"] + crowd.counts["not done"] > unanswered_count)
                self._server.start()

    def _start_gateway(self, number):
        return self._stack.enter_context(ProcessGateway(self._server.unix_url, self._cluster.name, number=number))


def run_under_kills(directory, seed, kill_count):
    """Run clients through `kill_count` kills, and return them. Both gateways must accept writes after each kill."""
    drawn = random.Random(seed)
    faults = itertools.chain.from_iterable(drawn.sample(FAULTS, len(FAULTS)) for _ in itertools.count())
    with ExitStack() as stack:
        stage = _Stage(stack, directory)
        with Crowd([gateway.number for gateway in stage.ports], seed, _PAUSE_SECONDS).working() as crowd:
            for fault in itertools.islice(faults, kill_count):
                crowd.await_writes(drawn.randint(3, 10))
                stage.kill(fault, drawn.randrange(2), crowd)
            crowd.await_writes(3)
    return crowd
