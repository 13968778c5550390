"""What operators do with a cluster: look at it, change its members, and back it up.

report      the typed report of a node, read from the answers of its actors
status      the fields of `status -o json`
health      the verdict on the cluster and on each node, and the early warnings
quota       how much of the cluster's quota is used, and the warning of that
replicas    the warning that too few nodes have the data of deleted votes
usage       the keys and bytes under each prefix
distance    each node's round trip to Redis, and the advice which node should lead
overview    tables of nodes, leaders and locks, for the page and for `status`
doctor      tries a Redis server as a node would
bug_report  versions, settings and status without secrets, for a report of a fault
members/    adds, removes or replaces a member
backup/     writes a backup, and restores it
"""
