"""Simulated clusters with a replicated class that draws random numbers and raises, in versions that are deployed.

`python -m tests.simulation.classes 2000 [FILE]` runs this many seeds on all cores.

books     three versions of the class
plans     draws a cluster, its faults, its deployments and its callers
history   checks what the callers were told, without looking at the slots of the log
running   runs one seed
"""
