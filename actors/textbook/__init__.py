"""The parts of the Acceptor, Proposer and Learner in actors/roles.py, which an application starts and subclasses.

member        their base class: start, on_receive, stop
messages      Prepare, Accept and the other messages that arrive in on_receive
inbox         Pykka's inbox, with a limit for messages from the network
interception  diverts Paxos messages from a node's event loop to that inbox, and dispatches them afterwards
watchdog      detects that a member no longer takes messages from that inbox
feed          sends the chosen values to an application's actor
reference     the ActorRef that start() returns
arguments     creates a member's node from the arguments of start()
directories   hands the data directory of a stopping member to its successor
link          drops all messages of a member that a test has cut off
cleanup       stops the actors that a test has started
advice        the remedy for a member's failure
runtime       what a member needs from the layers above
compatibility  keeps subclasses for earlier releases working; skip it on a first reading

A *member* is one of these actors. Its *runtime* is a node with one role, and its clients.

A Prepare takes this path, so nothing that a subclass does can send a promise before it is stored:

1. On the node's thread, Cycle._receive() in cycles/cycle.py decodes and authenticates a frame from one of the channels
   in Cycle.subscribe().
2. _dispatch() in interception.py puts a read-only Prepare into the member's inbox. Its *receipt* leads back to the
   original message.
3. On the member's thread, Pykka calls Acceptor.on_receive(), which is Member.on_receive() unless a subclass overrides
   it. That calls the receipt's deliver(), which is _requeue() in interception.py.
4. On the node's thread, _handle() in interception.py dispatches the original to the roles. Acceptor.prepare() in
   paxos/consensus/acceptor.py returns a record and a Promise.
5. Outbox.write_then_send() in outgoing/outbox.py syncs the record, and then publishes the Promise.

redpaxos.textbook exports the public names.
"""
