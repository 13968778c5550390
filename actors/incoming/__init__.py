"""Turn payloads into messages for the roles.

mailbox       queues an actor's messages, and lets it wait for messages, timers and its transport
rejections    counts rejected messages, and logs each kind once per sender
loopback      detects that an actor receives messages from others, but not its own
decree_queue  queues requests for new decrees while many are open
"""
