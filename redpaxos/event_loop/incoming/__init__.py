"""Turn payloads, timers and the results of jobs into messages for the roles.

mailbox        queues an event loop's messages, and lets it wait for messages, timers and its transport
timers         all timers of an event loop, in one table
class_threads  runs the jobs of replicated classes, with one thread per class
rejections     counts rejected messages, and logs each kind once per sender
loopback       detects that an event loop receives messages from others, but not its own
own_channel    detects that a broker other than Redis silently denies a node's channels
decree_queue   queues requests for new decrees while many are open
"""
