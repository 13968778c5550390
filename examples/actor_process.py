"""Run one actor as a process, until SIGTERM or Ctrl-C.

Set REDPAXOS_CLUSTER and REDPAXOS_REDIS, and run it once for each actor:

    python actor_process.py acceptor n1    # and n2, n3
    python actor_process.py proposer p1    # and p2
    python actor_process.py learner l1

Each keeps its state in a directory with its name, below the current one.
"""

import logging
import signal
import sys

from redpaxos.actors import Acceptor, Learner, Proposer, redis_network

ACCEPTORS = ["n1", "n2", "n3"]
KINDS = {"acceptor": Acceptor, "proposer": Proposer, "learner": Learner}

if len(sys.argv) != 3 or sys.argv[1] not in KINDS:
    sys.exit(f"usage: {sys.argv[0]} {'|'.join(KINDS)} NAME")
role, name = sys.argv[1:]

line = "%(asctime)s %(levelname)s %(message)s"
logging.basicConfig(level=logging.INFO, format=line)
log = logging.getLogger(name)

# Exiting leaves the `with` block, which stops the actor and closes its store.
for number in (signal.SIGTERM, signal.SIGINT):
    signal.signal(number, lambda *_: sys.exit(0))

network = redis_network()
try:
    with KINDS[role].start(network, name, ACCEPTORS, data_dir=name) as actor:
        log.info("%s %s is running", role, name)
        # A signal that reaches another thread is handled only between waits.
        while not actor.actor_stopped.wait(0.5):
            pass
finally:
    log.info("%s %s has stopped", role, name)
sys.exit(1)  # The actor has failed, and has logged the cause.
