"""The Pykka actors that run the roles. An actor always writes to disk before it sends.

actor            the Pykka actor of a node: start, serve, stop, fail
cycle            the event loop: receive, dispatch, write, send; the simulator also runs it
acceptor         an acceptor's event loop
learner          a learner's event loop
proposer         a proposer's event loop; a proposer is also a learner, and serves the JSON channels
frame_checks     validates incoming frames before they reach the roles
rollback_driver  executes the effects of the rollback detector
scrub_driver     runs the background check and the repair of the store
wiring           the dependencies that a node passes to an actor
active_groups    a cache of the role groups of decrees
membership       records the members in a node's stores before it starts
node_events      events from the roles that affect the whole node
request_log      logs each request's id and what became of it, at the debug level
class_threads    runs the methods of replicated classes, with one thread per class
timers           all timers of an actor, in one table

fast_path/       paths that bypass the event loop, and the threads that run them
incoming/        turns payloads into messages for the roles
metering/        request metrics: rate, latency and rejections
outgoing/        turns effects into frames
published/       passes requests from the JSON channel to a proposer's roles
storage/         the state that must survive a crash
textbook/        Acceptor, Proposer and Learner, which applications start and subclass; read roles.py first

A *cycle* is one iteration of an actor's event loop.
A *transition* is an event that is written to the node's log. A decree is *open* while its roles are working on it.
"""
