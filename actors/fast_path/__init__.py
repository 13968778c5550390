"""The shortcuts around an actor's cycle, and whose thread runs them.

entrance       lets a caller run the code of an idle actor, one caller at a time
frames         selects the payloads that may skip the cycle
acceptor       votes without a cycle, or on the proposer's thread
proposer       proposes one request, counts its votes and answers, without a cycle
decrees        answers a message about a decree without creating its roles
known_senders  lets a sender's next frame pass by one comparison

A message reaches a role in one of four ways:

1. The cycle, on the actor's own thread. The message waits in the mailbox. Every other way falls back to this one.
2. The fast path (`Entrance.offer`), on the actor's own thread, inside its poll of the transport. A small frame that
   arrived alone is handled at once, without the queue and the cycle.
3. An inline cycle (`Entrance.hand_over`), on the PROPOSER's thread. The proposer has published a proposal and would
   only wait, so it runs one cycle of its node's acceptor. The vote comes back through the proposer's mailbox.
4. An inline vote (`Entrance.vote_inline`), on the PROPOSER's thread. The proposer's fast path calls the acceptor's, and
   gets the vote as the return value.

Large proposals and slow disks are left to the acceptor's own thread. `decrees` and `known_senders` only save work on
these ways, and change no thread.

Ways 2 to 4 keep these invariants:

- One thread at a time runs an actor's code: the holder of `Mailbox.running`. The actor releases it only while it waits.
  Callers never block on it, so two actors cannot deadlock.
- No message overtakes one in the mailbox.
- A vote is on disk before it is sent.
- A shortcut that declines has changed nothing in the protocol.
- An exception fails the actor whose code raised it, on that actor's own thread.
"""
