"""Named consumers, which process the log with any number of workers.

consumer    the object that programs use
status      describes consumers, and checks a trim against them
handlers    checks a handler, and calls it on a thread
worker      one run: joins, outlasts outages, joins again, and leaves
membership  a worker's time with one claim: decides when to call, fetch and commit
feed        reads the entries of a worker's share
shares      changes the record: divides the shards, and parks streams
failures    counts and logs failed calls
keys        reads and writes a consumer's keys
waiting     alarms, and waiting for the first of several events

A *worker* is one call of run(). It holds a claim, whose token identifies it, and is *lost* if the claim ends while it
owns shards. A *shard* is the set of streams with one hash, and its *position* is the first revision that it has yet to
handle. A parked or resumed stream is a *straggler*, which has its own position until it has caught up with its shard.
A worker's *share* is its shards with their stragglers.

The *record* holds all owners and positions (paxos/machines/kv/consumers.py). It is rewritten when a share changes. In
between, each worker commits to a *progress* key of its own, so that workers do not compete. Every write of a worker is
conditional on its claim and on the record's revision.

After a worker is lost, the next calls for its shards are *recorded*: each is committed before it starts. That
identifies an entry that kills its workers.
"""

from redpaxos.consumers.consumer import Consumer
from redpaxos.consumers.status import ConsumerStatus, ParkedStream

__all__ = ["Consumer", "ConsumerStatus", "ParkedStream"]
