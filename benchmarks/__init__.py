"""Benchmarks for redpaxos: `python -m benchmarks` (or `make bench`), and `python -m benchmarks peers`.

Each system is driven by separate load generator processes in a closed loop: the next command is sent as soon as a
response arrives. The cases are interleaved over several rounds, so that noise on the machine affects all of them. The
tables show the median and the spread over the rounds. The raw cost of the disk and the sockets is measured in the same
run.

These commands, each after `python -m`, give the figures of docs/performance.md, in the order of that page. For `log`,
`STREAMS_SERVER` names the program of Redis 8.8, and `--before` may name an older checkout to compare with.

    benchmarks jobs --rounds 5 --orders 20000
    benchmarks.work_queue writes                                   and `soak`
    benchmarks peers hosts --delay 0.25 --rounds 12 --seconds 0.2
    benchmarks peers main --only put --rounds 12 --seconds 0.5
    benchmarks events --rounds 12 --commands 50
    benchmarks log --before . --seconds 0.7 --entries 30000
    benchmarks failover --rounds 20
    benchmarks actors --rounds 5
    benchmarks.large_log
    benchmarks wipe

Set up each peer as its own manual advises for the load, and give it the batch sizes, the order of keys and the kind of
socket that redpaxos gets.
"""
