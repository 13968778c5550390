"""Published requests: JSON that a program in any language publishes to a Redis channel.

channels       the names of the channels, and the fields of requests and responses
parsing        parses and validates a request
announcements  encodes chosen entries and rejections
json_text      validates JSON text, and explains why it is invalid
streams        the limits on the names of streams, and on the parts of an append
address        extracts the fields needed to respond to a request, even an invalid one
"""
