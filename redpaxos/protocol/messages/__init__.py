"""The messages between nodes, clients, and the roles of one event loop.

wire                the Paxos and client messages, and the union of all messages that cross the transport
leadership          leadership transfers
log                 pages of the log
decrees             listing and forgetting decrees
backups             pages of a backup
membership          stores and members
rollback_detection  stale and cloned stores
keys                the commands, queries and results of the key-value store
reads               queries of state machines
replicas            snapshots and state digests
repair              copies of chosen values, for a store whose own copy is damaged
wipes               the steps of a wipe, and each store's progress
local               messages between the roles of one event loop; never sent
codec               encodes messages as frames
repeats             shortens an unchanged periodic frame to a few bytes
"""
