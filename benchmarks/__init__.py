"""Benchmarks for redpaxos. They need Linux, and keep their data in the directory that TMPDIR names.

`python -m benchmarks` (or `make bench`) measures redpaxos alone, beside the raw cost of the disk and the sockets.

These commands, each after `python -m`, give the figures of docs/performance.md, in the order of that page.
`make bench-peers` installs the peers with peers/install.sh, and runs them all.

    benchmarks jobs
    benchmarks footprint
    benchmarks publishers
    benchmarks brokers
    benchmarks broker-faults
    benchmarks sharing
    benchmarks peers
    benchmarks events
    benchmarks failover
    benchmarks.large_log
    benchmarks transports              for docs/transports.md

`benchmarks calls` and `benchmarks arrivals` time single calls. With `--against PATH`, they compare two checkouts.

`python -m benchmarks.work_queue` checks that the manual's endless work queue stays bounded, and writes little.

The systems alternate in rounds, and a ratio is taken within a round, so that noise on the machine affects both sides.
Set up each peer as its own manual advises for the load, and give it the batch sizes, the order of keys and the kind of
socket that redpaxos gets.
"""
