"""Measures the tutorial's job, from publishing an order to the call of its handler.

An order has its own id, and belongs to one of 1,000 customers. The orders vary (documents.py). The systems differ
in what they do for an order:

- redpaxos syncs it on two of three disks, deduplicates it by its id, and appends it to its customer's stream. A worker
  with default options passes it to a Pykka actor.
- Redis Streams and Dramatiq use one Redis with `appendfsync always`, so they have no failover and check no ids.
- JetStream has three replicas, checks ids, and has a subject for each customer. It runs with its defaults, which do not
  sync each write, and with `sync_interval: always`.

The worker of redpaxos reads up to 1,000 entries at a time, and stores only its position. So the workers of Streams and
JetStream fetch as many, and acknowledge them together. Dramatiq has its default processes, threads and prefetch. The
peers' workers call a plain function. Every worker decodes JSON with msgspec, as that of redpaxos does.

workers/    the program of each system's worker
systems     starts the servers, and publishes to them
orders      publishes numbered orders, and checks their calls
comparison  `python -m benchmarks jobs`: bursts, a backlog, and the delay of one order
footprint   `python -m benchmarks footprint`: memory, and the cost of an idle system
publishers  `python -m benchmarks publishers`: the Python clients of redpaxos and JetStream
"""
