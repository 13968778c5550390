"""Published requests: JSON that a program in any language publishes to a Redis channel.

channels  parses requests, and encodes responses and announcements
address   extracts the fields needed to respond to a request, even an invalid one
"""
