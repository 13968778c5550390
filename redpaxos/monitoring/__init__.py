"""What operators see of a running node. All of it only reads.

vitals      what an actor's report says about its host: disk, memory, syncs, clock
troubles    early warnings, from reports
monitor     watches one node: logs its warnings, and knows whether it is ready
metrics     reports as metrics for Prometheus
overview    the whole cluster, for the page and for `status --watch`
tables      its tables of nodes and leaders
lock_table  its table of locks
server      serves metrics, probes and the page over HTTP
page/       the page
terminal    the same in a terminal
logs        log lines as text or JSON, with bursts folded into one
"""
