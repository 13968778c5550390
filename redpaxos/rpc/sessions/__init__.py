"""Execute operations exactly once, and report the outcome of each.

A client opens a session on the leader, numbers its operations, and keeps each operation until it finishes. If there is
no response, the client resends the operation to the current leader. The cluster stores a session's results by number,
and so executes a duplicate operation only once. See Ongaro, "Consensus: Bridging Theory and Practice", section 6.3.

table       the sessions of one client, one for each time to live
session     opens a session, sends its operations, and decides between done, not done and unknown
unfinished  which operations are queued, and which are in flight
resending   when to resend an operation
keep_alive  when to send a keep-alive, and when to suspect that the session has expired
deadlines   when an operation times out
ephemeral   notifies the program that its ephemeral keys are lost
closing     closes sessions, and waits for the cluster to confirm that a closed client's have ended

The *backlog* holds the unfinished operations. A *keep-alive* is an empty operation that renews the session.
"""

from redpaxos.rpc.sessions.keep_alive import SURE_PART
from redpaxos.rpc.sessions.session import ClientSession
from redpaxos.rpc.sessions.table import ClientSessions
from redpaxos.rpc.sessions.unfinished import PendingOperation

__all__ = ["SURE_PART", "ClientSession", "ClientSessions", "PendingOperation"]
