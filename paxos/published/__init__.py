"""Published requests: JSON that a program in any language publishes to a Redis channel.

channels  parses requests, and encodes responses and announcements
streams   the limits on the names of streams, and on the parts of an append
address   extracts the fields needed to respond to a request, even an invalid one
"""
