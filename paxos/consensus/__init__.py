"""Paxos itself: phases 1 and 2, and how nodes learn the result.

acceptor              promises ballots and votes for values, and never forgets either
proposer              gets one value chosen in each slot
proposer_phases       the phases of a proposer, each with its own state
first_ballots         the one ballot of a decree that needs no phase 1
partners              the quorum that gets a proposal while no other is in flight
learner               counts votes, and so knows what is chosen
decision_broadcaster  tells the other learners what was chosen at this node's ballot
"""
