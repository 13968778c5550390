"""The parts of the Acceptor, Proposer and Learner in actors/roles.py, which an application starts and subclasses.

member        their base class: start, on_receive, stop
messages      Prepare, Accept and the other messages that arrive in on_receive
inbox         Pykka's inbox, with a limit for messages from the network
interception  diverts Paxos messages from a node's event loop to that inbox, and dispatches them afterwards
feed          sends the chosen values to an application's actor
reference     the ActorRef that start() returns
arguments     what start() passes to the constructor of a subclass
directories   hands the data directory of a stopping member to its successor
link          drops all messages of a member that a test has cut off
cleanup       stops the actors that a test has started
advice        the remedy for a member's failure
runtime       what a member needs from the layers above

A *member* is one of these actors. Its *runtime* is a node with one role, and its clients. A message takes
this path, so nothing that a subclass does can send a vote before it is stored:

    transport -> event loop (decode, authenticate) -> inbox -> on_receive -> event loop (handle, persist, send)

redpaxos.textbook exports the public names.
"""
