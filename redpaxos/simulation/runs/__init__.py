"""Run one simulation, or many.

simulation       runs one plan, and returns the result
fault_injection  injects the faults of a plan, and restores the core at the end
member_changes   removes members, and lets nodes rejoin on empty disks
retirements      loses nodes with their disks, and replaces proposers and learners as an operator would
clones           reverts disks to copies, starts clones, and wipes all disks
damage           flips bits in rows and keys, loses page writes, and checks that the nodes detect this
old_logs         fills the stores as a cluster of an old release has left them
retries          publishes proposals again, until each has a final answer
rounds           the second scheduler: lossy synchronous rounds
campaign         many runs on all cores, which can be stopped and resumed
minimize         reduces a failing run to the smallest one that fails
drawing          draws a run as a sequence diagram
trials           runs with your own state machine
"""
