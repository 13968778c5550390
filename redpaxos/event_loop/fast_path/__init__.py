"""Paths that bypass the cycle, and the threads that run them.

entrance       lets a caller run an idle event loop's code, one caller at a time
frames         selects the payloads that may bypass the event loop
acceptor       votes outside the event loop, or on the proposer's thread
proposer       proposes one request, counts its votes and replies, all outside the event loop
decrees        handles a message about a decree without creating its roles
known_senders  validates a sender's next frame with a single comparison

A message reaches a role on one of four paths:

1. A cycle, on the event loop's own thread. The message is queued in the mailbox. All other paths fall back to this
   one.
2. The fast path (`Entrance.offer`), on the event loop's own thread, while it polls the transport. A small frame that
   arrived alone is handled immediately, bypassing the queue and the event loop.
3. An inline cycle (`Entrance.hand_over`), on the PROPOSER's thread. The proposer has published a proposal and would
   otherwise be idle, so it runs one iteration of the local acceptor's event loop. The vote returns through the
   proposer's mailbox.
4. An inline vote (`Entrance.vote_inline`), on the PROPOSER's thread. The proposer's fast path calls the acceptor's fast
   path, which returns the vote.

With large proposals or a slow disk, the acceptor's own thread votes. `decrees` and `known_senders` only save work on
these paths, and do not affect which thread runs.

Paths 2 to 4 maintain these invariants:

- Only the thread that holds `Mailbox.running` runs an event loop's code. The event loop releases that lock only while
  it waits. Callers never block on it, so two event loops cannot deadlock.
- No message overtakes a message in the mailbox.
- A vote is on disk before it is sent.
- A path that declines a message has not changed any protocol state.
- An exception fails the event loop whose code raised it, on that event loop's own thread.
"""
