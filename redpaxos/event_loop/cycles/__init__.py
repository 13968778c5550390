"""The event loops of a node. They have no thread: node_actor.py and the simulator run them.

cycle            the base class: receive, dispatch, write, send
acceptor         an acceptor's event loop
learner          a learner's event loop
proposer         a proposer's event loop; a proposer is also a learner, and serves the JSON channels
frame_checks     validates incoming frames before they reach the roles
active_groups    a cache of the role groups of decrees
node_events      events from the roles that affect the whole node
rollback_driver  executes the effects of the rollback detector
scrub_driver     runs the background check and the repair of the store
wipe_driver      takes the store through the steps of a wipe
index_driver     paces the building of the index of stream names
queue_length     counts the tasks in a queue of Celery or Dramatiq, for a learner's report
shrinker         decides when the store returns its free space to the file system
"""
