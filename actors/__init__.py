"""The Pykka actors, which run the roles: they write to disk before they send.

base            the loop of every actor: decode, call the roles, write, then send
acceptor        the actor of an acceptor
learner         the actor of a learner
proposer        the actor of a proposer, which also learns and serves the JSON channels
json_intake     passes the requests of the JSON channel to a proposer's roles
frame_checks    decides whether the roles may have a frame
rollback_driver  carries out the effects of the lineage, which detects old copies of stores
wiring          what a node gives to an actor
active_groups   the roles of each group, as long as they are needed
membership      records the members in a node's stores before it starts
node_events     events of the roles that concern the whole node
class_threads   runs the methods of replicated classes, on a thread for each class
timers          all timers of an actor, in one table

incoming/       from a payload to a message for the roles
outgoing/       from effects to frames
storage/        what must survive a crash
"""
