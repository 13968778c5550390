"""The messages between nodes, clients, and the roles of one actor.

wire        the messages of Paxos and of clients, and the union of all that cross the transport
leadership  transfers of leadership
log         pages of the log
decrees     lists of decrees, and forgetting them
backups     pages of a backup
membership  stores and members
rollback_detection  old copies and clones of stores
reads       queries of state machines
replicas    snapshots and state digests
repair      copies of chosen values, for a store whose own is damaged
local       messages between the roles of one actor; never sent
codec       messages as frames of bytes
repeats     a few bytes in place of a periodic frame that says nothing new
"""
