"""Generated replicated classes, compared with plain Python objects across restarts, failovers, deploys and rollbacks.

    sources    generates a design, and writes the source of its old and new version
    comparing  generates steps, and runs them on the replicated class and on a plain object

`python -m tests.verification.properties.classes FIRST END` searches a range of seeds.
"""
