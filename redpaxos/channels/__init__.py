"""Channel names, frame numbering and the debug lines about requests, shared by nodes and clients.

names             builds and parses channel names
request_lines     formats and logs the debug lines about requests
sequence_numbers  detects duplicate and lost frames on a channel
"""
