"""Benchmarks for redpaxos: `python -m benchmarks` (or `make bench`), and `python -m benchmarks peers`.

Each system is driven by separate load generator processes in a closed loop: the next command is sent as soon as a
response arrives. The cases are interleaved over several rounds, so that noise on the machine affects all of them. The
tables show the median and the spread over the rounds. The raw cost of the disk and the sockets is measured in the same
run.

These commands, each after `python -m benchmarks`, give the figures of docs/performance.md. For the first two,
`STREAMS_SERVER` names the program of Redis 8.8.

    log --seconds 0.7 --entries 30000
    actors --rounds 5
    published published-1 published-1000                  also with --delay 0.25 --rounds 8
    peers hosts --delay 0.25 --rounds 12 --seconds 0.2
    peers main --rounds 12 --seconds 0.3                  with --only put, and with --only lock
    gateway
    failover --rounds 20
    events
"""
