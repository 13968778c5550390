"""Accept connections, and process each connection's commands in order.

server         starts the gateway's parts, accepts connections, and shuts down gracefully
loops          chooses the event loop
options        how a gateway is set up
files          reads the users and the certificate, and reloads them on changes
monitoring     the probes and the metrics, over HTTP
connection     the bytes of one connection, and its limits
unanswered     a connection's unanswered requests, and which of them were sent together
pipelines      what a waiting or failed command means for the commands behind it
deadlines      how much time each request has left, counted from its arrival
libraries      the client libraries that need a shorter deadline
dispatcher     answers one connection's commands
greetings      the commands about the connection itself: HELLO, AUTH, SELECT, CLIENT, INFO
transactions   the commands that the embedded Redis runs, alone or between MULTI and EXEC; SCRIPT
subscriptions  SUBSCRIBE, PSUBSCRIBE and their inverses
shared         the parts that all connections share
"""
