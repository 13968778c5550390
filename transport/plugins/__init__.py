"""Open the transport that a URL's scheme names, and keep it connected.

A *plug-in* is the class `redpaxos_NAME.Transport`, which serves `NAME://`. Each instance is one connection to a
*broker*. The *echo* is a heartbeat that a connection has published to itself. Only its loss proves a failure, because a
client library may silently give up, or reconnect without its subscriptions.

    loading     finds and validates the plug-in of a URL
    redaction   keeps a URL's credentials out of messages
    connection  calls one instance from its own thread
    supervised  the transport, which replaces a connection that has failed
"""
