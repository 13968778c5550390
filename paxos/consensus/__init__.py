"""Paxos itself. The first three files are the three roles of Lamport's "Paxos Made Simple", section 2.

acceptor              promises ballots and votes for values, and never forgets either
proposer              phases 1 and 2: gets one value chosen in each slot
learner               counts votes, and so knows what is chosen

What the roles remember
    votes                 an acceptor's votes, of which the old ones are only on disk
    proposer_phases       the phases of a proposer, each with its own state
    proposal_queue        what a proposer has yet to propose

The log: many slots under one leader, as in section 3 of the paper
    log_proposer          adds a window of slots, the log's clock, and a pause for a transfer of leadership
    partners              the quorum that gets a proposal while no other is in flight
    decision_broadcaster  tells the other learners what was chosen at this node's ballot
    catch_up              a learner that asks for the slots which it has missed
    lone_acceptor         drops the votes of an acceptor that has no replica on its node
    upgrades              what the cluster's release and id mean for a leader

A decree: one slot, and no leader
    decree_proposer       campaigns when it has work, and backs off when it is refused
    first_ballots         the one ballot of a decree that needs no phase 1

Beyond the paper
    old_copies            what a proposer does about a store that has forgotten its ballots or its promises

A *tally* holds the votes and values that a learner has seen for one slot.
"""
