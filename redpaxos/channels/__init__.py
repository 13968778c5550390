"""What nodes and clients both know about the channels between them.

names             the names of the channels
sequence_numbers  which frames came twice on a channel, and which were lost
"""
