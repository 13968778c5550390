"""Simulated runs in which a script steers real clients and faults into a situation that no plan can describe.

Each public function of a feature takes a seed, and returns the result of one run. A script expects no particular
response: checkers of the feature's guarantees judge the run.

running     a run with a script, and the loss or delay of selected messages
backups     backups that overlap with trims and restarts
chains      chains of appends beside delayed values, other chains and failovers
clocks      a correction of the clocks that no poll confirms
erasures    replicas that lack an erasure, and copies that a wipe could miss
producers   producers that resume after a trim
restores    polls, restarts and decrees during a restore
sessions    an expiry that a deposed leader proposes
"""
