"""Carry payloads over one or several Redis or Valkey servers.

The transports
    polled         uses all servers, on the thread that polls it
    threaded       the same, with its own polling thread
    on_loop        lets an asyncio event loop replace that thread
    fake           uses fakeredis, which has no sockets
    subscriptions  a transport's subscriptions, and delivery to them
    bursts         lets other messages overtake a burst on one channel
    waiting        waits for sockets, and interrupts that wait

One server
    dialer         connects on its own thread, and detects a failover
    contact        subscribes and sends heartbeats over one link
    link           two non-blocking sockets
    heartbeat      when to send a heartbeat, to time out, and to reconnect
    permissions    detects which publishes an ACL denies

Finding a server
    urls           parses URLs into addresses
    address        the settings of a connection, which may be copied from a user's client
    finders        discovers the primary from Sentinels, and the nodes of a Redis Cluster
    login          connects and authenticates with redis-py, and explains failures

A *dialer* is the thread that connects to one server, and a *link* is the set of sockets that it opens. A `Contact` is
one logical connection to a server: a link, with its subscriptions and heartbeats. An *echo* is a transport's own
heartbeat, received back from the server. A *folded* channel has the sender in each payload instead of in the channel
name (transport/folding.py). The *bulk channel* is the one channel whose bursts must not delay the others.
"""
