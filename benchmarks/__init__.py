"""Benchmarks for redpaxos: `python -m benchmarks` (or `make bench`), and `python -m benchmarks peers`.

Each system is driven by separate load generator processes in a closed loop: the next command is sent as soon as a
response arrives. The cases are interleaved over several rounds, so that noise on the machine affects all of them. The
tables show the median and the spread over the rounds. The raw cost of the disk and the sockets is measured in the same
run.
"""
