"""The commands, one file for each group of them.

node     runs a node
propose  `propose` and `decide`
decree   lists and forgets decrees
log      prints, follows and trims the log
kv       the key-value store
lock     runs a command under a lock, and lists locks
elect    holds a lock as a leader, or prints who does
lead     transfers leadership
member   lists and changes the members
status   prints the reports of the nodes
health   says in one line whether the cluster works
backup   `backup` and `restore`
demo     shows three nodes that lose their leader
sim      runs simulated clusters
"""
