"""Channel names and frame numbering, shared by nodes and clients.

names             builds and parses channel names
sequence_numbers  detects duplicate and lost frames on a channel
"""
