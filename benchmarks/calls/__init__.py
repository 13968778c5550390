"""Measures single calls of the Python clients, in this checkout and optionally in another one.

Each checkout runs its own servers and its own client, under this checkout's load generator.

callers    makes calls from threads or tasks, in a closed loop or at random arrivals
ours       the calls of redpaxos, as a load generator
jetstream  their equivalents on JetStream, as a load generator
rates      `python -m benchmarks calls`: the rate and the CPU time of each call
arrivals   `python -m benchmarks arrivals`: the latency of `propose()` across hosts
"""

PROPOSE, APPEND, DELAY, PUT, LOCK = CALLS = ("propose", "append", "delay", "put", "lock")
"""The values of `Job.load`. An append has a condition, and a lock is acquired and released."""
BLOCKING, ASYNCIO = CLIENTS = ("blocking", "asyncio")
"""The values of `Job.style`."""
