"""Run one simulation, or many.

simulation       runs one plan, and returns the result
fault_injection  causes the faults of a plan, and repairs the core at the end
seat_changes     removes members, and lets nodes come back on empty disks
copies           reverts disks to copies, starts clones, and empties all disks
damage           flips bits in rows and keys, loses page writes, and checks that the nodes find them
rounds           the second scheduler: lossy synchronous rounds
campaign         many runs on all cores, which can be stopped and continued
minimize         reduces a failing run to the smallest one that fails
drawing          draws a run as a message ladder
trials           runs with your own state machine
"""
