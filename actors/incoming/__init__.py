"""From a payload to a message for the roles.

mailbox        where messages wait for an actor, and the actor for messages, timers and its transport
rejections     counts rejected messages, and logs each kind once a sender
loopback       notices that an actor hears others, but not itself
json_queue     where the proposals of the JSON channel wait
decree_queue   where requests for new decrees wait while many are open
"""
