"""Erase and wipe under faults: `python -m tests.simulation.erasures 1000 [FILE [SEED]]`.

plans     the cluster, faults and writers of a seed
running   a run, in which the real client erases, wipes and reads
seeker    asks the replicas for erased values in every way
flips     damages the set of erased revisions in a replica's memory
hiding    checks what the log erases, and the entries that nodes send
wiping    checks the rows that nodes write, and the stores of wiped nodes

In addition to the simulator's usual properties, the runs check the following:

- The log erases only requested entries that exist.
- Every rewritten row keeps all other values, even if a bit flips in a replica's set of erased revisions.
- No page, backup, outcome or JSON text has a value that its node must hide.
- No row or vote of a wiped node has an erased or trimmed value, unless another entry has it too, or it was proposed
  again during the wipe. Every eighth run uses real stores, and searches all their files.
- After the faults end, an erasure and a wipe succeed, and every replica returns all remaining values.
"""
