"""The roles that execute the log and answer clients. Like those of paxos/, they perform no I/O.

execution/  executes the log: sessions, snapshots, truncation
requests/   handles client requests
scrub/      checks a store in the background, and repairs damaged rows
fast_path   the leader's fast path for a single operation
assembly    which roles make up an acceptor, a learner and a proposer
"""
