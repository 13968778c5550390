"""Compare state machine results with the log, and build a history for each key of the key-value store.

The log orders all commands, so it shows whether results are linearizable over the whole state:
- A linearizable read must match the state after some slot that was chosen before the response.
- If any client saw the effect of a slot before the read began, the read must not match an earlier state.
- A stale read may match the state after any slot.

A read of a replicated class might use random numbers, and nodes might run different code than the reference replica.
The checker therefore also accepts any result that a node's runner returned for the state version after that slot.

The leader's clock keeps running after a slot, so a key's reported TTL may be lower than at that slot, but never higher.
"""

import contextlib
import math
from collections import Counter
from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from redpaxos.classes.stored import StoredClass
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import (
    KEY_VALUE,
    Add,
    Branch,
    Changed,
    Changes,
    Claimed,
    ClaimFree,
    CompareAndSet,
    Condition,
    Delete,
    Deleted,
    Found,
    Get,
    GetTtl,
    Item,
    KeyValueResult,
    Malformed,
    Put,
    Range,
    Refused,
    TimeLeft,
    Transaction,
    Written,
    command_decoder,
    decode_result,
    question_decoder,
)
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.protocol.values import Compact
from redpaxos.simulation.checkers.facts import Group
from redpaxos.simulation.checkers.recorded_request import Inconsistency, RecordedRequest
from redpaxos.simulation.checkers.reference_replica import Machines, ReferenceReplica
from redpaxos.simulation.linearizability.history import Input, Operation, Output, RecordedOutcome
from redpaxos.simulation.scenarios.plan import MACHINE_VERBS, OLD_CLIENT
from redpaxos.simulation.scenarios.targeted.contention import JOB_KEYS
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import PREFIX
from redpaxos.simulation.world.trace import render

_QUERY_VERBS = ("ask", "ask-stale", "watch")
_WITHOUT_EFFECT = (OutcomeKind.NOT_DONE, OutcomeKind.REJECTED)


# ---- comparison with the log -----------------------------------------------------------------------------------------


def unexplained_answer(observed: list[RecordedRequest], log: Group, machines: Machines) -> Inconsistency | None:
    """Return the first query result that matches no permitted state of the machine, or None."""
    answered = sorted(
        (record for record in observed if record.outcome is OutcomeKind.DONE), key=lambda record: record.responded
    )
    calls = [record for record in answered if record.request.verb == "call" and record.request.key]
    queries = [record for record in answered if record.request.verb in _QUERY_VERBS]
    if not queries:
        return None
    states = _answers_over_time(queries, log, machines)
    slots = _slots_of(calls, log.reference)
    # When each effect was observed, and the minimum number of executed slots that it implies.
    known = [(record.responded, slot + 1) for record, slot in slots]
    for record in queries:
        # Watches are checked at the end.
        if record.request.verb == "watch":
            continue
        # A stale read may miss effects that clients have seen; a linearizable read may not.
        least = 0
        if record.request.verb == "ask":
            least = max((end for when, end in known if when < record.invoked), default=0)
        answers = states[record.request.key, record.request.value]
        expected = [end for end in range(least, record.chosen_through + 1) if _is_among(record, answers[end])]
        if not expected:
            return Inconsistency(
                f"{record.client} {_describe_answer(record)}, which is right after no slot from {least} on", record
            )
        if record.request.verb == "ask":
            # The client has now seen at least the earliest state that explains this answer.
            known.append((record.responded, expected[0]))
    return _wrong_watch(queries, log)


def _is_among(record: RecordedRequest, answers: set[bytes]) -> bool:
    """Return whether a query result is one of these, or differs only by a shorter remaining TTL."""
    if record.body in answers:
        return True
    if record.request.key != KEY_VALUE or not isinstance(_decoded_request(record), GetTtl):
        return False
    observed = decode_result(record.body)
    (expected,) = map(decode_result, answers)
    if (
        not isinstance(observed, TimeLeft)
        or not isinstance(expected, TimeLeft)
        or observed.ttl is None
        or expected.ttl is None
    ):
        return False
    differs_only_in_time = replace(observed, ttl=expected.ttl) == expected
    expires = expected.ttl < math.inf
    has_less_time = 0 <= observed.ttl < expected.ttl
    return differs_only_in_time and expires and has_less_time


def wrong_execution(observed: list[RecordedRequest], reference: ReferenceReplica) -> Inconsistency | None:
    """Check that no command was executed more often than it was sent, and that every result came from an execution.

    Return the first inconsistency, or None. Per-session checks would miss this, because a client may resend a command
    in a new session.
    """
    # A call without a `key` names no state machine, and only keeps its session alive.
    calls = [record for record in observed if record.request.verb == "call" and record.request.key]
    asked = Counter(
        (record.request.key, record.request.value) for record in calls if record.outcome not in _WITHOUT_EFFECT
    )
    # The calls in an old log were sent before the run.
    old_sessions = reference.opened.get((OLD_CLIENT, 0), ())
    new = (done for (session, _), done in reference.done.items() if session not in old_sessions)
    executed = Counter((done.machine, done.command) for done in new if done.machine)
    for command, count in executed.items():
        if count > asked[command]:
            return Inconsistency(
                f"{render(command[1])} was executed {count} times, but clients sent it {asked[command]} times"
            )
    results = {(done.machine, done.command, done.body) for done in reference.done.values()}
    for record in calls:
        if (
            record.outcome is OutcomeKind.DONE
            and (record.request.key, record.request.value, record.body) not in results
        ):
            return Inconsistency(
                f"{record.client} {_describe_answer(record)}, but no execution had this result", record
            )
    return None


def _describe_answer(record: RecordedRequest) -> str:
    """Return the request and its response as text, decoded for the key-value store."""
    query = record.request.value
    answer = record.body
    if record.request.key == KEY_VALUE:
        with contextlib.suppress(msgspec.DecodeError):
            return f"asked {render(_decoded_request(record))} and was told {render(decode_result(answer))}"
    return f"asked {render(query)} and was told {render(answer)}"


def _answers_over_time(
    queries: list[RecordedRequest], log: Group, machines: Machines
) -> dict[tuple[str, bytes], list[set[bytes]]]:
    """Return the valid results of each query before the first slot and after each slot."""
    asked = {(record.request.key, record.request.value) for record in queries if record.request.verb != "watch"}
    answers: dict[tuple[str, bytes], list[set[bytes]]] = {query: [] for query in sorted(asked)}
    for reference in _replay(log, machines):
        for (machine, query), found in answers.items():
            # The response can differ only if the slot has changed a state machine.
            may_differ = reference.has_changed or not found
            found.append(_right_answers(reference, machine, query, log) if may_differ else found[-1])
    return answers


def _right_answers(reference: ReferenceReplica, name: str, query: bytes, log: Group) -> set[bytes]:
    """Return the valid results of a query in the current state of the reference replica."""
    machine = reference.machines[name]
    if isinstance(machine, KeyValue):
        return {machine.query(query, machine.log_clock)}
    answers = {machine.query(query)}
    if isinstance(machine, StoredClass):
        answers |= log.runner_answers.get((name, machine.version, query), set())
    return answers


def _replay(log: Group, machines: Machines) -> Iterator[ReferenceReplica]:
    """Yield a reference replica before the first slot, and after each slot."""
    reference = ReferenceReplica(machines)
    yield reference
    for slot in range(log.chosen_through):
        reference.execute(slot, decode_batch(log.slots[slot].value))
        yield reference


def _slots_of(calls: list[RecordedRequest], reference: ReferenceReplica) -> list[tuple[RecordedRequest, int]]:
    """Pair each completed operation with the slot that executed it.

    If several identical operations had the same result, all are paired with the first of their slots.
    """
    places: dict[tuple[str, bytes, bytes], int] = {}
    for done in reference.done.values():
        places.setdefault((done.machine, done.command, done.body), done.slot)
    return [
        (record, places[place])
        for record in calls
        if (place := (record.request.key, record.request.value, record.body)) in places
    ]


def _wrong_watch(queries: list[RecordedRequest], log: Group) -> Inconsistency | None:
    """Return the first watch response that contradicts the history of the key-value store, or None."""
    store = log.reference.machines.get(KEY_VALUE)
    if store is None:
        return None
    for record in queries:
        if record.request.verb == "watch" and record.request.key == KEY_VALUE:
            observed = decode_result(record.body)
            if isinstance(observed, Changed) and observed.lost and observed == _allowed_loss(record, log):
                continue
            # The final store has all changes, and an earlier response must be a prefix of them.
            expected = decode_result(store.query(record.request.value))
            assert isinstance(expected, Changed)
            if not isinstance(observed, Changed) or not _is_prefix(observed, expected):
                return Inconsistency(
                    f"{record.client} watched {render(record.request.value)} and was told {observed}, "
                    f"expected {expected}",
                    record,
                )
    return None


def _allowed_loss(watch: RecordedRequest, log: Group) -> Changed | None:
    """Return the response that reports lost changes, if the watch's position was compacted before the watch ended.

    A replica that has since started from a snapshot cannot know whether those changes concern the watch.
    """
    question = msgspec.msgpack.decode(watch.request.value, type=Changes)
    actions = (action for slot in range(watch.chosen_through) for action in decode_batch(log.slots[slot].value).actions)
    if any(isinstance(action, Compact) and question.first_revision < action.first_revision for action in actions):
        return Changed((), question.first_revision, question.skip, lost=True)
    return None


def _is_prefix(observed: Changed, expected: Changed) -> bool:
    """Return whether a watch response contains every change before the end position that it reports."""
    # The response ends before change number `next_skip` of `next_revision`. A change that it lacks is missing if the
    # change's whole revision lies before that end. `lost` says that the store has dropped the changes.
    end = (observed.next_revision, observed.next_skip)
    missing = [change for change in expected.changes[len(observed.changes) :] if (change.revision + 1, 0) <= end]
    return observed.changes == expected.changes[: len(observed.changes)] and not missing and not observed.lost


# ---- histories of keys -----------------------------------------------------------------------------------------------


def store_history(observed: list[RecordedRequest]) -> list[Operation]:
    """Return the operations on each key of the key-value store.

    Keys that can change without a request are excluded. These are the keys that start with PREFIX, which expire with a
    session or a TTL, and JOB_KEYS, whose claims are checked through sum_history() instead.
    """
    relevant = [
        record for record in observed if record.request.key == KEY_VALUE and record.request.verb in ("call", "ask")
    ]
    keys = sorted({key for record in relevant for key in _keys(record) if not key.startswith(PREFIX)} - set(JOB_KEYS))
    return [operation for record in relevant for operation in _operations(record, keys) if operation.key in keys]


def sum_history(observed: list[RecordedRequest]) -> Iterator[Operation]:
    """Yield the additions to each counter. A claim on a key counts as adding 1 to that key's claim count."""
    for record in observed:
        if not _is_store_command(record) or record.outcome in _WITHOUT_EFFECT:
            continue
        result = decode_result(record.body) if record.outcome is OutcomeKind.DONE else None
        match _decoded_request(record), result:
            case Add(key, amount), None:
                yield _operation(record, key, ("add", amount), None)
            case Add(key, amount), Found(items):
                yield _operation(record, key, ("add", amount), int(items[0].value))
            # Without a response, any of the keys may have been claimed.
            case ClaimFree(), None:
                yield from (_operation(record, key, ("add", 1), None) for key in JOB_KEYS)
            # A key's version is 1 when it is created, and rises with each claim.
            case ClaimFree(), Claimed(keys):
                yield from (
                    _operation(record, claimed.item.key, ("add", 1), claimed.item.version - 1) for claimed in keys
                )


def other_history(observed: list[RecordedRequest]) -> list[Operation]:
    """Return the operations on state machines that have no model."""
    others = [
        record
        for record in observed
        if record.request.verb in MACHINE_VERBS and record.request.key not in ("", KEY_VALUE)
    ]
    return [
        _operation(record, record.request.key, (record.request.verb, render(record.request.value)), render(record.body))
        for record in others
        if record.outcome not in _WITHOUT_EFFECT
    ]


def _keys(record: RecordedRequest) -> Iterator[str]:
    """Yield the keys that a request names."""
    asked = _decoded_request(record)
    match asked:
        case Transaction():
            yield from (operation.key for operation in asked.then if isinstance(operation, Put))
            yield from (condition.key for condition in asked.conditions)
        case Put() | Get() | CompareAndSet() | Delete(prefix=False):
            yield asked.key


def _is_store_command(record: RecordedRequest) -> bool:
    return record.request.key == KEY_VALUE and record.request.verb == "call"


def _decoded_request(record: RecordedRequest) -> object:
    decoder = command_decoder if record.request.verb == "call" else question_decoder
    return decoder.decode(record.request.value)


def _operations(record: RecordedRequest, keys: list[str]) -> Iterator[Operation]:
    """Split a request into single-key operations, which all took effect between its invocation and response."""
    if record.outcome in _WITHOUT_EFFECT:
        return
    result = decode_result(record.body) if record.outcome is OutcomeKind.DONE else None
    if isinstance(result, Malformed):
        # The store rejected the command, for example because of its quota.
        return
    # A response that shows a key's content, such as its previous value, also counts as a get.
    match _decoded_request(record):
        case Put(key, value, previous):
            yield _operation(record, key, ("put", value.decode()), _revision(result))
            if previous and isinstance(result, Written):
                yield _operation(record, key, ("get",), _content(result.previous))
        case Get(key) if isinstance(result, Found):
            yield _operation(record, key, ("get",), _content(result.items[0] if result.items else None))
        case Range(first) if isinstance(result, Found):
            items = {item.key: item for item in result.items}
            yield from (
                _operation(record, key, ("get",), _content(items.get(key))) for key in keys if key.startswith(first)
            )
        case Delete(key, prefix, previous):
            touched = [each for each in keys if each.startswith(key)] if prefix else [key]
            output = _delete_output(result, is_prefix=prefix)
            yield from (_operation(record, each, ("delete",), output) for each in touched)
            returns_old_value = previous and not prefix
            if returns_old_value and isinstance(result, Deleted):
                yield _operation(record, key, ("get",), _content(result.previous))
        case CompareAndSet(key, revision, value) if value is not None:
            observed = False if isinstance(result, Refused) else _revision(result)
            yield _operation(record, key, ("compare_and_set_revision", revision, value.decode()), observed)
            if isinstance(result, Refused):
                yield _operation(record, key, ("get",), _content(result.current))
        case Transaction(conditions, then):
            yield from _transaction_operations(record, conditions, then, result)


def _delete_output(result: KeyValueResult | None, *, is_prefix: bool) -> Output:
    """Return the output of a delete for one key.

    The output is False if the key was missing, and the revision if the key was deleted. It is None if the response does
    not show which happened.
    """
    if not isinstance(result, Deleted):
        return None
    if not result.count:
        return False
    # A prefix delete does not report which keys existed.
    return None if is_prefix else result.revision


def _transaction_operations(
    record: RecordedRequest, conditions: tuple[Condition, ...], then: tuple[object, ...], result: KeyValueResult | None
) -> Iterator[Operation]:
    """Yield the puts of a transaction. The put of a transaction with a condition becomes a compare-and-set."""
    puts = [operation for operation in then if isinstance(operation, Put)]
    for put in puts:
        observed: Output = result.revision if isinstance(result, Branch) and result.succeeded else None
        # The simulated clients send at most one condition: on the value of the key that they put. The empty value
        # stands for a missing key.
        if conditions and isinstance(conditions[0].operand, bytes):
            expected = conditions[0].operand.decode() or None
            refused = isinstance(result, Branch) and not result.succeeded
            yield _operation(
                record, put.key, ("compare_and_set", expected, put.value.decode()), False if refused else observed
            )
        else:
            yield _operation(record, put.key, ("put", put.value.decode()), observed)


def _operation(record: RecordedRequest, key: str, asked: Input, output: Output) -> Operation:
    if record.outcome is not OutcomeKind.DONE:
        return Operation(record.client, key, asked, None, record.invoked, None, RecordedOutcome.UNKNOWN)
    return Operation(record.client, key, asked, output, record.invoked, record.responded)


def _revision(result: KeyValueResult | None) -> int | None:
    return result.revision if isinstance(result, Written | Deleted) else None


def _content(item: Item | None) -> tuple[str | None, int]:
    return (None, 0) if item is None else (item.value.decode(), item.revision)


def wrong_revision(observed: list[RecordedRequest]) -> Inconsistency | None:
    """Check that writes have unique revisions in real-time order. Return the first inconsistency, or None."""
    writes = [(record, revision) for record in observed if (revision := _written(record))]
    by_revision: dict[int, RecordedRequest] = {}
    for record, revision in writes:
        other = by_revision.setdefault(revision, record)
        if other is not record:
            return Inconsistency(
                f"{other.request.id} and {record.request.id} were both told revision {revision}", record
            )
    for record, revision in writes:
        highest = max((known for before, known in writes if before.responded < record.invoked), default=0)
        if highest >= revision:
            return Inconsistency(
                f"{record.request.id} was told revision {revision} after another client had been told {highest}", record
            )
    return None


def _written(record: RecordedRequest) -> int:
    """Return the revision of a request that changed the store, or 0."""
    if not _is_store_command(record) or record.outcome is not OutcomeKind.DONE:
        return 0
    match decode_result(record.body):
        case Written(revision):
            return revision
        case Claimed(keys, revision) if keys:
            return revision
        case Found(_, revision) if isinstance(_decoded_request(record), Add):
            return revision
        case Deleted(revision, count) if count:
            return revision
        case Branch(True, revision, results) if any(isinstance(result, Written) for result in results):
            return revision
    return 0
