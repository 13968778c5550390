"""The key-value store gives the same results for a batch of commands as for the commands one by one."""

from hypothesis import given
from hypothesis import strategies as st

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import Append, CompareAndSet, Delete, Get, Put, encode

keys = st.sampled_from(["a", "b", "ab"])
values = st.binary(max_size=3)
commands = st.one_of(
    st.builds(Put, keys, values),
    st.builds(Put, keys, values, st.booleans()),
    st.builds(Delete, keys, st.booleans()),
    st.builds(CompareAndSet, keys, st.integers(0, 5), values),
    st.builds(Get, keys),
    st.builds(Append, keys, values),
).map(encode)


@given(
    st.lists(commands | st.binary(max_size=4), min_size=1), st.integers(1, 9), st.sampled_from([70, 100, 200, 10_000])
)
def test_batched_and_individual_execution_give_the_same_results(
    asked: list[bytes], history_count: int, history_bytes: int
) -> None:
    together, one_by_one = KeyValue(history_count, history_bytes), KeyValue(history_count, history_bytes)
    results: list[bytes] = []
    while len(results) < len(asked):
        results += together.execute_some(asked[len(results) :])
    assert results == [one_by_one.execute(command) for command in asked]
    assert list(together.snapshot()) == list(one_by_one.snapshot())


def test_commands_after_large_results_are_left_for_the_next_call() -> None:
    store = KeyValue()
    store.execute(encode(Put("a", b"x" * 40_000)))
    assert len(store.execute_some([encode(Get("a"))] * 5)) == 2
