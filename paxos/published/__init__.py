"""Published requests: JSON that a program in any language publishes to a Redis channel.

channels  parses requests, and encodes answers and announcements
address   finds the fields by which a request is answered, even if it is invalid
"""
