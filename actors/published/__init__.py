"""The path of a published request from the JSON channel to a proposer's roles.

queue             holds the payloads until the actor has time for them
intake            parses them (paxos/published/), and passes them to the roles
early_rejections  keeps a new node from rejecting what the leader accepts
"""
