"""Mutants for named consumers, one for each rule of tests/consumers/checker.py."""

from tests.verification.mutations.mutant import Mutant

SHARING = "tests/consumers/test_sharing.py::"
RETRY = "tests/consumers/test_parking.py::test_a_retried_stream_continues_in_order_and_no_other_repeats"

MUTANTS = (
    Mutant(
        "a consumer commits what it has only fetched",
        "Membership._commit",
        "self._feed.position",
        "self._feed._fetched_end",
        "every entry is handled",
        SHARING + "test_a_stop_inside_a_page_loses_and_repeats_nothing",
        "violation of loss",
    ),
    Mutant(
        "a consumer continues a stream behind its parked entry",
        "redpaxos.consumers.feed:Feed.__init__",
        "dict.fromkeys(self.share.parked, math.inf)",
        "{stream: each.position + 1 for stream, each in record.parked.items()}",
        "a stream is handled in order",
        RETRY,
        "violation of order",
    ),
    Mutant(
        "a joining worker of a consumer takes shards from a live one",
        "rebalance",
        "shard.owner not in tokens",
        "shard.owner not in tokens or shard.owner < token",
        "calls for one stream do not overlap",
        SHARING + "test_a_joining_worker_waits_for_the_running_call[kept]",
        "violation of overlap",
    ),
    Mutant(
        "a consumer resumes a stream before its parked entry",
        "Consumer._resume",
        "parked.position + skipped_count",
        "parked.position + skipped_count - 1",
        "a position never goes back",
        RETRY,
        "violation of position",
    ),
)
