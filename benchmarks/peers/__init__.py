"""`make bench-peers`: redpaxos beside what engineers use today, under the same load, on the same disk, in the same
minutes.

etcd (three members), ZooKeeper (three servers), PySyncObj (three nodes, memory only, in its two configurations), one
Redis that syncs every write, and, for a lock that is taken and released, pottery's Redlock. What is not installed is
left out, and named.

plan     the tables, row by row
roster   the systems, and what each needs
running  measures a plan
tables   prints what was measured
"""
