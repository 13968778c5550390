"""Turn effects into frames.

outbox     writes the records of an event loop iteration, then sends its messages in frames
routes     selects each message's channel, and whether the node's other event loop receives it directly
envelopes  builds the header of each frame
framing    splits many or large messages across frames, and merges acknowledgements

To *hand over* a frame is to pass it to the node's other event loop without the transport. *Announcements* are the
payloads for the JSON channels. An envelope's *addressee* is the id of the store that an acceptor's response is meant
for.
"""
