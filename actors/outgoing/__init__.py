"""From effects to frames.

outbox     writes the records of a cycle, then sends its messages in frames
routes     the channel of each message, and whether the node's other actor gets it directly
envelopes  the header of each frame
framing    divides many or large messages among frames, and merges acknowledgements

To *hand over* a frame is to give it to the node's other actor without the transport. *Announcements* are the payloads
for the JSON channels. An envelope's *addressee* is the id of the store for which an acceptor's answer is meant.
"""
