"""Erase and wipe under faults: `python -m tests.simulation.erasures 1000 [FILE [SEED]]`.

plans     the cluster, faults and writers of a seed
running   a run, in which the real client erases, wipes and reads
seeker    asks the replicas for erased values in every way
flips     damages the set of erased revisions in a replica's memory
hiding    checks what the log erases, and the entries that nodes send
wiping    checks the rows that nodes write, and the stores of wiped nodes
"""
