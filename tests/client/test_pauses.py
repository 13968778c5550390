"""A pause is not a failure: every kind of first call succeeds after a freeze, whatever happened to the connection."""

import json
import os
import signal
import subprocess
import sys
import threading
from contextlib import ExitStack

import pytest

import redpaxos
from redpaxos.transport.redis.heartbeat import BEAT_SECONDS, PAUSE_SECONDS
from tests.helpers.proxy import Proxy

pytestmark = [pytest.mark.server, pytest.mark.processes]

# Each kind of call has a client of its own for each proxy, so that it is the first. Sessions with a ttl end during the
# freeze.
PROGRAM = """
import json, os, signal, sys
from concurrent.futures import ThreadPoolExecutor
import redpaxos

def lock(client, name):
    with client.lock(name, ttl=1.5) as held:
        return held.token

CALLS = {
    "put": lambda client, name: client.kv.put(name, "x").revision,
    "get": lambda client, name: client.kv.get(name) is None,
    "stale get": lambda client, name: client.kv.get(name, consistency="stale") is None,
    "propose": lambda client, name: client.propose(name).mine,
    "decide": lambda client, name: client.decide(name, 1).mine,
    "learned": lambda client, name: client.learned(name) is None,
    "log": lambda client, name: list(client.log()),
    # On a busy machine, 30 clients need over a second to connect.
    "status": lambda client, name: len(client.status(timeout=10)) == 2,
    "lock": lock,
    "queue": lambda client, name: client.queue(name, ttl=1.5).put("x") or True,
}

def call(case):
    (way, kind), client = case
    try:
        return bool(CALLS[kind](client, f"{way}-{kind}-{stage}".replace(" ", "-")))
    except redpaxos.RedpaxosError as error:
        return repr(error)

urls = json.loads(sys.argv[1])
clients = {(way, kind): redpaxos.connect(url, cluster="test") for way, url in urls.items() for kind in CALLS}
stage = "before"
list(map(call, clients.items()))
os.kill(os.getpid(), signal.SIGSTOP)
stage = "after"
with ThreadPoolExecutor(len(clients)) as pool:
    results = list(pool.map(call, clients.items()))
failed = [[case, result] for case, result in zip(clients, results) if result is not True]
print(json.dumps({"count": len(results), "failed": failed}))
os._exit(0)
"""


@pytest.mark.slow
def test_every_first_call_succeeds_after_a_freeze_in_which_the_connection_was_kept_closed_or_lost(cluster, server):
    cluster.members = ("n1",)
    cluster.connect = redpaxos.connect  # The chronicle would not know what the program writes.
    with ExitStack() as stack:
        cluster.start_and_settle(stack.enter_context(cluster.client()))
        closing, losing = (stack.enter_context(Proxy(server)) for _ in range(2))
        urls = json.dumps({"kept": server.url, "closed": closing.url, "lost": losing.url})
        program = stack.enter_context(
            subprocess.Popen([sys.executable, "-u", "-c", PROGRAM, urls], stdout=subprocess.PIPE)
        )
        stack.callback(program.kill)
        assert os.WIFSTOPPED(os.waitpid(program.pid, os.WUNTRACED)[1])
        threading.Event().wait(PAUSE_SECONDS + BEAT_SECONDS)  # The length of the freeze is what is tested.
        closing.drop(silently=False)
        losing.drop(silently=True)
        program.send_signal(signal.SIGCONT)
        assert json.loads(program.communicate(timeout=30)[0]) == {"count": 30, "failed": []}
