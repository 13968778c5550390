"""The stored fields of replicated classes count against the cluster's quota, together with the keys."""

from msgspec.msgpack import decode

from redpaxos.classes.replicated import methods_of
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import Delete, Put, SetQuota, encode
from redpaxos.protocol.messages.wire import Results
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Operations, Upgrade
from redpaxos.replica.execution.executor import Executor
from tests.replica.requests.class_node import Node

ADVICE = b"redpaxos quota set"


class Notes:
    texts: dict[str, str] = {"first": "x"}  # noqa: RUF012

    def write(self, name: str, length: int) -> int:
        self.texts[name] = "x" * length
        return len(self.texts)

    def drop(self, name: str) -> int:
        del self.texts[name]
        return len(self.texts)


class Leader(Node):
    def __init__(self, release=RELEASE):
        super().__init__(Notes, release=release)
        self.lead()
        self.run()
        self.key_number = 0
        self.call_number = 0

    @property
    def results(self):
        return [result for sent in self.sent if isinstance(sent, Results) for result in sent.results]

    def keys(self, command):
        self.key_number += 1
        self.execute(Operations(2, self.key_number, 0, "kv", (encode(command),)))
        return self.results[-1].bodies[0]

    def calls(self, *calls):
        """Run the calls in one job, and return their results."""
        former_count = len(self.results)
        for method, *arguments in calls:
            self.call_number += 1
            self.call(Operations(1, self.call_number, 0, "sum", (methods_of(Notes)[method].encode(*arguments),)))
        while proposed := self.run():
            self.execute(*proposed)
        return [result.bodies[0] for result in self.results[former_count:]]


def count_in(body):
    return decode(decode(body))


def test_a_call_that_does_not_fit_is_undone_and_the_calls_behind_it_run_again():
    leader = Leader()
    leader.keys(SetQuota(3000))
    first, large, small = leader.calls(("write", "a", 1000), ("write", "b", 2000), ("write", "c", 10))
    assert ADVICE in large
    assert (count_in(first), count_in(small)) == (2, 3)


def test_keys_and_fields_share_the_quota():
    leader = Leader()
    leader.keys(SetQuota(3000))
    leader.calls(("write", "a", 2000))
    assert ADVICE in leader.keys(Put("key", b"x" * 2000))
    leader.calls(("drop", "a"))
    assert ADVICE not in leader.keys(Put("key", b"x" * 2000))
    assert ADVICE in leader.calls(("write", "a", 2000))[0]
    leader.keys(Delete("key"))
    assert count_in(leader.calls(("write", "a", 2000))[0]) == 2


def test_calls_that_do_not_grow_the_state_are_allowed_above_the_quota():
    leader = Leader()
    leader.calls(("write", "a", 2000))
    leader.keys(SetQuota(1))
    assert list(map(count_in, leader.calls(("write", "a", 1999), ("drop", "a")))) == [2, 1]


def test_a_first_call_counts_only_what_it_leaves_of_the_first_values():
    unlimited, leader = Leader(), Leader()
    unlimited.calls(("write", "first", 5))
    leader.keys(SetQuota(unlimited.executor.quota.used_bytes))
    assert count_in(leader.calls(("write", "first", 5))[0]) == 1


def test_a_restored_replica_counts_the_same():
    leader = Leader()
    leader.calls(("write", "a", 2000), ("write", "b", 5), ("drop", "first"))
    leader.keys(Put("key", b"value"))
    again = Executor({"sum": as_machine("sum", Notes()), "kv": KeyValue()})
    again.restore(leader.executor.snapshot(leader.executor.end_slot - 1))
    assert again.quota.used_bytes == leader.executor.quota.used_bytes > 2000


def test_an_old_state_is_converted_whatever_its_size():
    leader = Leader(release=4)
    leader.execute(Operations(1, 1, 0, "sum", (methods_of(Notes)["write"].encode("a", 2000),)))
    leader.execute(Upgrade(RELEASE, quota_bytes=1))
    leader.calls()
    assert not leader.executor.classes["sum"].has_old_state
    assert leader.executor.quota.used_bytes > 2000
