"""The Pykka actors that run the protocol of paxos/. An actor always writes to disk before it sends.

The actors
    roles       Acceptor, Proposer and Learner, which applications start and subclass; read this first
    textbook/   the base class of those three, their messages and their inbox
    node_actor  the Pykka actor that runs one event loop of a node: start, serve, stop, fail
    wiring      the dependencies that a node passes to such an actor

What an actor does with a message, in order
    incoming/   queues payloads, timers and the results of jobs
    published/  passes requests from the JSON channel to a proposer's roles
    cycles/     the event loops, which pass each message to the roles
    storage/    the state that must survive a crash
    outgoing/   turns effects into frames

Optional at the first reading
    fast_path/  paths that bypass the event loop, and the threads that run them
    metering/   request metrics and the debug log

A *cycle* is one iteration of an actor's event loop.
A *transition* is an event that is written to the node's log. A decree is *open* while its roles are working on it.
"""
