"""The Pykka actors, which run the roles: they write to disk before they send.

actor           the Pykka actor of a node: start, serve, stop, fail
cycle           take, dispatch, write, send; a plain class that the simulator calls too
acceptor        the cycle of an acceptor
learner         the cycle of a learner
proposer        the cycle of a proposer, which also learns and serves the JSON channels
json_intake     passes the requests of the JSON channel to a proposer's roles
frame_checks    decides whether the roles may have a frame
rollback_driver  carries out the effects of the rollback detector
scrub_driver    runs the background check and the repair of the store
wiring          what a node gives to an actor
active_groups   the roles of each group, as long as they are needed
membership      records the members in a node's stores before it starts
node_events     events of the roles that concern the whole node
class_threads   runs the methods of replicated classes, on a thread for each class
timers          all timers of an actor, in one table

fast_path/      the shortcuts around the cycle, and whose thread runs them
incoming/       from a payload to a message for the roles
metering/       request metrics: rate, latency and rejections
outgoing/       from effects to frames
storage/        what must survive a crash
textbook/       Acceptor, Proposer and Learner, which applications start and subclass; read roles.py first

A *transition* is an event that gets a line in the node's log. A decree is *open* while its roles work on it.
"""
