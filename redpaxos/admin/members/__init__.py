"""Change a cluster's membership: `redpaxos member`, and the options with which a node joins.

changes  commits a single membership change
steps    executes an operator's command, one change at a time
waiting  lets an operator's command discover the nodes that are waiting to join
"""
