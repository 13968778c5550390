"""The clients of a simulated cluster.

client             one client: the real engine, and the callers that send its requests
membership_change  how a new node becomes a member
"""
