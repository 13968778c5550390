"""Run a node.

options      makes a node from the options of the command line or of serve()
node         a node's lifecycle, across all its restarts
retries      whether a node that cannot run tries again, and when
uwsgi        refuses the options of uWSGI with which no node can run
config       its configuration
stores       its directory and its stores
joining joins the cluster, or waits to be admitted, before the node starts
incarnation  makes the actors and timers of one start, and connects them
vitals       what an actor's report says about its host: disk, memory, syncs, clock
memory_limit  the memory that its cgroups allow, and how much of it is in use
monitor      watches one node: logs its warnings, and knows whether it is ready
metrics      reports as metrics for Prometheus
server       serves metrics, probes and the page over HTTP
page/        the page

A node holds the lock on its directory, its HTTP port and its monitor across all incarnations. It is on *standby* while
another process has locked its directory. A *duplicate node* is any other process with its name. An actor's *host* holds
its mailbox and transport. A *warning* is a problem that does not stop the node yet, such as a nearly full disk.
"""

from redpaxos.node.config import ROLES, STORAGES, NodeConfig
from redpaxos.node.node import Node
from redpaxos.node.options import NodeOptions, serve
from redpaxos.node.stores import MakeStorage, disk_stores

__all__ = ["ROLES", "STORAGES", "MakeStorage", "Node", "NodeConfig", "NodeOptions", "disk_stores", "serve"]
