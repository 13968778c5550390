"""Carry payloads over one or several Redis or Valkey servers.

The transports
    polled         over all servers, on the thread that polls it
    threaded       the same with a thread of its own
    on_loop        lets an event loop of asyncio take the place of that thread
    fake           over fakeredis, which has no sockets
    subscriptions  a transport's subscriptions, and delivery to them

One server
    dialer         connects on a thread of its own, and notices a fail-over
    contact        subscribes and sends heartbeats over one link
    link           two or three sockets that never block
    heartbeat      when to send a heartbeat, to give up, and to reconnect
    permissions    which publishes an ACL denies
    fallbacks      what replaces hiredis, poll() and eventfd() where they are missing

Finding a server
    urls           from URLs to addresses
    address        the settings of a connection, also from a user's client
    finders        ask Sentinels for the primary, and a Redis Cluster for its nodes
    login          how redis-py connects and logs in, and why a server cannot be used

A *dialer* is the thread that connects to one server, and a *link* is the sockets that it opens. A link's *bulk
connection* listens to the channels that have bursts. A *folded* channel names the sender in each payload instead of in
its own name (transport/folding.py).
"""
