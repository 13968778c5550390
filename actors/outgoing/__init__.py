"""From effects to frames.

outbox   writes the records of a cycle, then sends its messages in frames
framing  divides many or large messages among frames
"""
