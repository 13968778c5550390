"""Leader election for the log, and leadership transfer.

candidate            campaigns when the leader is silent, and resigns when no quorum responds
backoff              how long the candidate waits for replies
echo_requests        which of the leader's heartbeats request a response
room_check           whether the leader and a quorum have the disk space for new entries
responder            answers pre-votes for an acceptor
leader_timeout       tracks whether a leader is alive, and which one, on a node without a candidate
leadership_transfer  the leader's side of a transfer
transferee           the other side: the node that is to lead next
class_support        which replicated classes a node cannot run

Every few heartbeats a leader checks whether a quorum has responded to its heartbeats. This is the *quorum check*.
"""
