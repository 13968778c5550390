"""Counters, claims and the waiters for free keys agree with a plain dict."""

import re

from hypothesis import given
from hypothesis import strategies as st

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import Add, Append, ClaimFree, Delete, Free, Put, Range, appended_key, encode
from redpaxos.protocol.releases import CLAIM_RELEASE
from tests.machines.kv.stores import UpgradedStore

# Some of these sort between a key and its claims.
keys = st.sampled_from(["a", "a-", "a/", "a/claim/", "ab", "b"])
ranges = st.builds(Free, st.just("") | keys, st.none() | keys, st.integers(1, 3))
steps = st.one_of(
    st.builds(Put, keys, st.sampled_from([b"7", b"-1", b"x"])),
    st.builds(Delete, keys, st.booleans()),
    st.builds(Append, keys.map("{}/claim/".format), st.just(b""), st.just(value=True)),
    st.builds(Add, keys, st.integers(-9, 9)),
    st.builds(ClaimFree, ranges),
    st.just("end"),
)


class Model:
    """The value and the session of each key."""

    def __init__(self):
        self.keys, self.revision = {}, 0

    def free(self, free):
        inside = [
            key
            for key in sorted(self.keys)
            if (key.startswith(free.first) if free.end is None else free.first <= key < free.end)
        ]
        unclaimed = [key for key in inside if not any(other[:-16] == f"{key}/claim/" for other in self.keys)]
        return [key for key in unclaimed if not re.search("/claim/.{16}$", key)][: free.limit]

    def take(self, step, session):
        written, removed = {}, []
        match step:
            case Put(key, value):
                written = {key: (value, 0)}
            case Append(prefix):
                written = {appended_key(prefix, self.revision + 1): (b"", session)}
            case Add(key, amount) if (value := self.keys.get(key, (b"0",))[0]) != b"x":
                written = {key: (b"%d" % (int(value) + amount), 0)}
            case ClaimFree(free):
                written = {appended_key(f"{key}/claim/", self.revision + 1): (b"", session) for key in self.free(free)}
            case Delete(first, prefix):
                removed = [key for key in self.keys if key == first or (prefix and key.startswith(first))]
            case "end":
                removed = [key for key, (_, owner) in self.keys.items() if owner == session]
        self.keys = {key: kept for key, kept in self.keys.items() if key not in removed} | written
        self.revision += bool(written or removed)


@given(st.lists(st.tuples(steps, st.integers(1, 2)), min_size=5), ranges)
def test_the_store_matches_the_model_and_wakes_a_waiter_exactly_when_a_key_is_free(asked, awaited):
    store, model = UpgradedStore(), Model()
    for step, session in asked:
        waiters = [] if model.free(awaited) else store.wait_for(awaited)
        restored = KeyValue()
        restored.turn_to(CLAIM_RELEASE)
        restored.restore(store.machine.snapshot())
        results = set()
        for machine in (store.machine, restored):
            machine.enter_session(session)
            results.add(
                (machine.end_session(session) if step == "end" else machine.execute(encode(step)), machine.revision)
            )
        model.take(step, session)
        assert len(results) == 1
        assert {item.key: (item.value, item.session) for item in store.ask(Range("")).items} == model.keys
        assert [item.key for item in store.ask(awaited).items] == model.free(awaited)
        assert store.registry.roused() == (waiters if model.free(awaited) else [])
        for waiter in waiters:
            store.registry.dismiss(waiter)
