"""Have operations executed, each once, and report how each one ended.

A client opens a session at the leader, numbers its operations, and keeps each operation until it ends. Without an
answer the client sends the operation again, to the node that leads by then. The cluster remembers the results of a
session by number, and so executes a repeated operation once. Ongaro, "Consensus: Bridging Theory and Practice", 6.3.

table       the sessions of one client, one for each time to live
session     opens a session, sends its operations, and decides between done, not done and unknown
backlog     which operations wait, and which are under way
resending   when to send an operation again
keep_alive  when to tell the cluster that the client is alive, and when to doubt the session
deadlines   when to give up an operation
ephemeral   tells the program that its ephemeral keys are lost
closing     has the cluster confirm the end of a closed client's sessions

The *backlog* holds the operations that have not ended. A *keep-alive* is an empty operation that renews the session.
"""

from redpaxos.rpc.sessions.backlog import PendingOperation
from redpaxos.rpc.sessions.keep_alive import SURE_PART
from redpaxos.rpc.sessions.session import ClientSession
from redpaxos.rpc.sessions.table import ClientSessions

__all__ = ["SURE_PART", "ClientSession", "ClientSessions", "PendingOperation"]
