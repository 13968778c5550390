"""Paxos itself. The first three files are the three roles of Lamport's "Paxos Made Simple", section 2.

acceptor              promises ballots and votes for values, and never forgets either
proposer              phases 1 and 2: gets one value chosen in each slot
learner               counts votes to find out what is chosen

State of the roles
    votes                 an acceptor's votes; old ones are kept only on disk
    proposer_phases       the phases of a proposer, each with its own state
    proposal_queue        what a proposer has yet to propose

The log: many slots under one leader, as in section 3 of the paper
    log_proposer          adds a window of slots, the log's clock, and a pause for a transfer of leadership
    majority_clock        the time of new entries, which a minority's wall clocks cannot move ahead
    thrifty_quorum        sends a proposal to only a quorum while no other is in flight
    lost_proposals        sends a large proposal again only to the acceptors that have lost it
    decision_broadcaster  sends the values chosen at this node's ballot to the other learners
    catch_up              a learner that fetches the slots it has missed
    page_sources          whom that learner asks next
    standalone_acceptor   drops the votes of an acceptor that has no replica on its node
    upgrades              how the cluster version and the cluster id affect a leader

A decree: one slot, and no leader
    decree_proposer       campaigns when it has work, and backs off when it is rejected
    first_ballots         the one ballot of a decree that needs no phase 1

Beyond the paper
    stale_stores          how a proposer handles a store that has lost its ballots or its promises

A *tally* holds the votes and values that a learner has seen for one slot.
"""
