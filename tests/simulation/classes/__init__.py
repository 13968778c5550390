"""Simulated clusters that deploy versions of a replicated class which uses random numbers and raises.

`python -m tests.simulation.classes 2000 [FILE]` runs this many seeds on all cores.

books     three versions of the class
plans     draws a cluster, its faults, its deployments and its callers
history   checks the callers' responses, without looking at the slots of the log
running   runs one seed
"""
