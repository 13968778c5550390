"""Which node leads the log, and how leadership is transferred.

candidate            campaigns when no leader is heard, and resigns when no quorum answers
patience             how long the candidate waits for answers
echo_requests        which of the leader's heartbeats want an echo
responder            answers pre-votes for an acceptor
leader_timeout       whether a leader is alive, and which one, on a node without a candidate
leadership_transfer  the leader's side of a transfer
transferee           the other side: the node that is to lead next
class_support        which replicated classes a node cannot run

A leader *checks* every few heartbeats whether a quorum has echoed.
"""
