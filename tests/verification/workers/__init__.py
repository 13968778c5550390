"""Simulate the workers of one consumer against a model of the cluster: `python -m tests.verification.workers 1000`.

The schedule, and all that commits and feeds it, are the real code. No thread runs and no real time passes, so a seed
determines the whole run.

loop         virtual time, and the coroutines that replace threads
cluster      the model of the log, the keys and the claims
history      what the handler and the operator have seen, and the rules that this must obey
simulation   the workers, the workload and the faults of a seed
"""
