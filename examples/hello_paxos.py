"""Three acceptors, a proposer and a learner agree on one value.

Run it with `python examples/hello_paxos.py`. It needs no server.
five_processes.sh runs the same roles as separate processes over Redis.
"""

from redpaxos.actors import Acceptor, Learner, Proposer, memory_network

network = memory_network()
acceptors = [Acceptor.start(network, n, [1, 2, 3]) for n in (1, 2, 3)]
proposer = Proposer.start(network, 1, acceptors)
learner = Learner.start(network, 1, acceptors)

proposer.propose("Hello, Paxos!")
print(learner.value())
assert proposer.append("a log entry").revision == 1

for actor in (proposer, learner, *acceptors):
    actor.stop()
