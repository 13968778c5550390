"""Protocol tracing: decode frames into events, and render them as lines, JSON or sequence diagrams.

`redpaxos trace` and the recordings of a network use all of it, and the simulator uses the diagrams.

listener  passively receives a cluster's frames from a transport
decoder   decodes frames into events, and infers the messages that a node sends to itself
events    one protocol step, rendered as a line, as JSON, or as a diagram row
ladder    text sequence diagrams, and short descriptions of messages
"""
