"""The checks on a run: all acknowledged writes are readable, all nodes agree, and every history is linearizable.

No healthy node may ever stop.

In a soak test, the writes that prefill the store are checked by their histories and by the final keys and decrees,
because the store does not keep that many changes.

The evidence is gathered after all faults. The verdict is a pure function of it, so that a test can tamper with it.
"""

import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from msgspec import Struct

from redpaxos.client import Client
from redpaxos.errors import UndecidedError
from redpaxos.kv import Change, Item
from redpaxos.locks import LOCKS
from redpaxos.simulation.linearizability.check import NotLinearizable, check
from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome, write_history
from redpaxos.simulation.linearizability.page import history_page
from tests.helpers.cluster import Cluster
from tests.helpers.histories import DECREE, KV, LOG, MODELS, contradictions

_READ_SECONDS = 20.0
_PAGE_SECONDS = 5.0


class Evidence(Struct):
    """The clients' histories, and the cluster's final state."""

    history: list[Operation]
    # Revision, id and value of every entry, by node.
    logs: dict[str, list[tuple[int, str, str]]]
    # Every change to the key-value store from `first_revision` on, in order.
    changes: list[Change]
    # Every key, by node.
    items: dict[str, list[Item]]
    # The value of each decree for which a client saw a winner.
    decrees: dict[str, str]
    # Earlier changes are compacted, or irrelevant.
    first_revision: int = 1

    @property
    def acknowledged(self) -> list[Operation]:
        """Every acknowledged write that can be read back."""
        done = [
            operation
            for operation in self.history
            if operation.outcome is RecordedOutcome.DONE and _is_write(operation)
        ]
        return [one for one in done if not (one.key.startswith(f"{KV}/") and 0 < _revision(one) < self.first_revision)]

    @property
    def published_counts(self) -> dict[str, int]:
        """How many entries of each kind in publishers.py the log has."""
        kinds = (value.partition("/")[0] for _, _, value in next(iter(self.logs.values())))
        return dict(Counter(kind for kind in kinds if kind in ("if", "batch", "chain")))


def require_healthy(cluster: Cluster) -> None:
    """Require that no node has stopped by itself.

    A fault that has to stop a node takes its exit code, and so accounts for it.
    """
    ended = cluster.ended()
    assert not ended, "; ".join(f"{node} was healthy, and has stopped: {line}" for node, line in ended.items())


def gather(
    cluster: Cluster, client: Client, history: list[Operation], first_revision: int = 1, changes: Sequence[Change] = ()
) -> Evidence:
    """Read everything back, except for the changes from `first_revision` on that were already read."""
    require_healthy(cluster)
    logs = dict(zip(cluster.replicas, cluster.logs(client, cluster.replicas), strict=True))
    return Evidence(
        history=history,
        logs={node: [(one.revision, one.id, str(one.value)) for one in log] for node, log in logs.items()},
        changes=[*changes, *changes_since(client, end_of(changes, first_revision))],
        # Claims to locks may go at any moment, with the client that made them.
        items={
            node: [one for one in client.kv.items(node=node, timeout=_READ_SECONDS) if not is_claim(one)]
            for node in cluster.replicas
        },
        decrees=dict(_decrees(client, history)),
        first_revision=first_revision,
    )


def end_of(changes: Sequence[Change], first_revision: int) -> int:
    """Return the first revision after these changes, which begin at `first_revision`."""
    return changes[-1].revision + 1 if changes else first_revision


def is_claim(item: Item | Change) -> bool:
    """Whether the key is somebody's claim to a lock."""
    return item.key.startswith(LOCKS)


def _decrees(client: Client, history: list[Operation]) -> Iterator[tuple[str, str]]:
    for name in _decided(history):
        with contextlib.suppress(UndecidedError):
            yield name, str(client.decision(name, timeout=_READ_SECONDS).value)


def changes_since(client: Client, first_revision: int) -> Iterator[Change]:
    """Every change to the key-value store from this revision up to now; only claims to locks may go several at a
    revision.
    """
    end = client.kv.ls(limit=0, timeout=_READ_SECONDS).revision
    if end >= first_revision:
        for change in client.kv.watch("", first_revision, timeout=_PAGE_SECONDS):
            yield change
            if change.revision >= end:
                return


def _decided(history: Iterable[Operation]) -> list[str]:
    results = {
        one.key
        for one in history
        if one.key.startswith(f"{DECREE}/") and one.outcome is RecordedOutcome.DONE and one.output is not None
    }
    return sorted(key.partition("/")[2] for key in results)


# ---- judging ---------------------------------------------------------------------------------------------------------


def complaints(evidence: Evidence) -> list[str]:
    """Everything that is wrong; empty if nothing is."""
    return [
        *_on_logs(evidence),
        *_on_appends(evidence),
        *_on_decrees(evidence),
        *_on_keys(evidence),
        *contradictions([*evidence.history, *_last_words(evidence)]),
    ]


def _on_logs(evidence: Evidence) -> Iterator[str]:
    node, log = next(iter(evidence.logs.items()))
    yield from (f"the logs of {node} and {other} differ" for other, entries in evidence.logs.items() if entries != log)
    if [revision for revision, _, _ in log] != list(range(1, len(log) + 1)):
        yield "the revisions of the log have gaps"
    yield from (
        f"{value!r} is in the log {count} times"
        for value, count in Counter(value for _, _, value in log).items()
        if count > 1
    )
    places = {value: revision for revision, _, value in log}
    for operation in evidence.acknowledged:
        if operation.input[0] == "propose" and places.get(str(operation.input[1])) != operation.output:
            yield f"{operation.text()} was acknowledged, and the log has it at {places.get(str(operation.input[1]))}"


def _on_appends(evidence: Evidence) -> Iterator[str]:
    """Check what the values of publishers.py say about their own places."""
    places = {value: revision for revision, _, value in next(iter(evidence.logs.values()))}
    for value, revision in places.items():
        match value.split("/"):
            case ["if", last_revision, _] if revision != int(last_revision) + 1:
                yield f"{value!r} is at revision {revision}, against its condition"
            case ["batch", name, index, count]:
                found = [places.get(f"batch/{name}/{each}/{count}") for each in range(int(count))]
                first = revision - int(index)
                if found != list(range(first, first + int(count))):
                    yield f"the list of {value!r} is not whole: its revisions are {found}"
            case ["chain", name, index] if int(index):
                if places.get(f"chain/{name}/{int(index) - 1}", revision) >= revision:
                    yield f"{value!r} does not follow its predecessor"


def _on_decrees(evidence: Evidence) -> Iterator[str]:
    for operation in evidence.history:
        area, _, name = operation.key.partition("/")
        if (
            area == DECREE
            and operation.outcome is RecordedOutcome.DONE
            and operation.output not in (None, evidence.decrees.get(name))
        ):
            yield f"{operation.text()} was told of decree {name}, which is {evidence.decrees.get(name)!r}"


def _on_keys(evidence: Evidence) -> Iterator[str]:
    node, items = next(iter(evidence.items.items()))
    yield from (f"the keys of {node} and {other} differ" for other, found in evidence.items.items() if found != items)
    others = [change for change in evidence.changes if not is_claim(change)]
    changes = {change.revision: (change.key, change.value) for change in others}
    first = evidence.first_revision
    revisions = {change.revision for change in evidence.changes}
    if len(changes) < len(others) or revisions != set(range(first, first + len(revisions))):
        yield "the revisions of the key-value store have gaps or come twice"
    written: dict[str, bytes] = {}
    for change in others:
        written.pop(change.key, None)
        if change.value is not None:
            written[change.key] = change.value
    if written != {item.key: item.value for item in items if item.revision >= first}:
        yield "the keys are not what the changes make of them"
    for operation in evidence.acknowledged:
        if operation.key.startswith(f"{KV}/") and changes.get(_revision(operation)) != _written(operation):
            yield (
                f"{operation.text()} on {operation.key} was acknowledged, "
                f"and revision {operation.output} is another change"
            )


def _last_words(evidence: Evidence) -> Iterator[Operation]:
    """Yield the final reads, as operations that follow all others."""
    times = [time for one in evidence.history for time in (one.invoked, one.responded or 0)]
    end = max(times, default=0) + 1
    log = next(iter(evidence.logs.values()))
    if log:
        yield Operation("judge", LOG, ("read", 1, len(log)), tuple(value for _, _, value in log), end, end)
    yield from (
        Operation("judge", f"{DECREE}/{name}", ("query",), value, end, end) for name, value in evidence.decrees.items()
    )
    items = {item.key: (item.value.decode(), item.revision) for item in next(iter(evidence.items.values()))}
    keys = {operation.key for operation in evidence.history if operation.key.startswith(f"{KV}/")}
    for key in sorted(keys):
        yield Operation("judge", key, ("get",), items.get(key.partition("/")[2], (None, 0)), end, end)


def _is_write(operation: Operation) -> bool:
    """Return whether the operation's result shows that it changed something."""
    match operation.input[0]:
        case "get" | "read" | "length" | "query" | "decide" | "acquire" | "release":
            return False
        case "compare_and_set_revision":
            return operation.output is not False
        case "delete":
            return operation.output is not None
        case _:
            return True


def _revision(operation: Operation) -> int:
    return operation.output if isinstance(operation.output, int) else 0


def _written(operation: Operation) -> tuple[str, bytes | None]:
    value = None if operation.input[0] == "delete" else str(operation.input[-1]).encode()
    return operation.key.partition("/")[2], value


# ---- for people ------------------------------------------------------------------------------------------------------


def keep(evidence: Evidence, directory: Path) -> Sequence[Path]:
    """Save the history, and a page that shows its violations, for debugging."""
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / "history.jsonl"
    path.write_bytes(write_history(evidence.history))
    paths = [path]
    for area, model in MODELS.items():
        verdict = check([one for one in evidence.history if one.key.partition("/")[0] == area], model)
        if isinstance(verdict, NotLinearizable):
            paths.append(directory / f"{area}.html")
            paths[-1].write_text(history_page(verdict))
    return paths
