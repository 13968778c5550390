"""The path of a published request from the JSON channel to a proposer's roles.

queue    holds the payloads until the event loop has time for them
startup  leaves them there while the proposer starts
intake   parses them (protocol/published/), and passes them to the roles
"""
