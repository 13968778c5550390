"""Build histories for the linearizability checker from the responses that clients received.

An entry is identified by a *token*: its id, or its value if it has no id. All requests with the same id count as one
proposal, which took effect between the first request and the first response. Each further response counts as a read of
the entry's revision. A log read covers only the entries on its page, because a replica may lag. However, a log end
confirmed by a quorum counts as a read of the log's length, and so does the last revision reported in a conflict.

Requests whose verb contains "door" are published on the JSON channel and receive no response.
"""

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.wire import OutcomeKind
from redpaxos.paxos.values import Entry
from redpaxos.simulation.checkers.facts import Group
from redpaxos.simulation.checkers.machine_histories import (
    store_history,
    sum_history,
    unexplained_answer,
    wrong_execution,
    wrong_revision,
)
from redpaxos.simulation.checkers.recorded_request import Inconsistency, RecordedRequest
from redpaxos.simulation.checkers.reference_replica import Machines
from redpaxos.simulation.linearizability.check import Inconclusive, NotLinearizable, check
from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome
from redpaxos.simulation.linearizability.models import AppendOnlyLog, Decree, KeyValueModel
from redpaxos.simulation.linearizability.models.base import Model
from redpaxos.simulation.linearizability.models.sum import Sum
from redpaxos.simulation.scenarios.plan import APPEND_VERBS, MACHINE_VERBS

_PROPOSES = ("propose", "door", *APPEND_VERBS)
_DECIDES = ("decide", "door-decree")


def judge(told: list[RecordedRequest], log: Group, machines: Machines) -> Inconsistency | None:
    """Return the first linearizability violation in the responses of a run, or None.

    An inconclusive search also counts as a failure. Histories are checked per key, so three further checks compare the
    responses across keys and with the log.
    """
    for model, operations in histories(told, log):
        verdict = check(operations, model)
        if isinstance(verdict, NotLinearizable | Inconclusive):
            return Inconsistency(verdict.text())
    return wrong_revision(told) or wrong_execution(told, log.reference) or unexplained_answer(told, log, machines)


def histories(told: list[RecordedRequest], log: Group) -> Iterator[tuple[Model[Any], list[Operation]]]:
    """Yield the histories of the log, the decrees, the key-value store and its sums, each with its model.

    A *sum* is a counter in the store, or the number of claims on a key.
    """
    without_machines = [one for one in told if one.request.verb not in MACHINE_VERBS]
    # The `key` of these requests names a decree, or is empty for the log.
    to_log = [one for one in without_machines if not one.request.key]
    to_decrees = [one for one in without_machines if one.request.key]
    # An id that has expired may be used again, which the model does not allow. Then only the invariants "one log" and
    # "outcomes" check the log.
    are_ids_unique = len(log.revisions) == sum(1 for entry in log.entries if entry.id)
    if are_ids_unique:
        yield AppendOnlyLog(), log_history(to_log, log)
    yield Decree(), [operation for one in to_decrees for operation in decree_history(one)]
    yield KeyValueModel(), store_history(told)
    yield Sum(), list(sum_history(told))


def log_history(told: list[RecordedRequest], group: Group) -> list[Operation]:
    """Return the proposals to the log, and the reads of it."""
    proposals: dict[str, Operation] = {}
    operations: list[Operation] = []
    for one in told:
        if one.request.verb in _PROPOSES and one.request.id:
            _merge_proposal(proposals, operations, one)
        elif one.request.verb == "read" and one.outcome is OutcomeKind.DONE:
            operations += _page_read(one)
        elif one.request.verb == "end" and one.outcome is OutcomeKind.DONE:
            operations.append(_operation(one, ("length",), RecordedOutcome.DONE, one.end_revision - 1))
        elif one.request.verb == "door":
            # This proposal has no id, so it may be executed once for each node that receives it. Add one proposal of
            # unknown outcome for each matching log entry.
            count = sum(1 for entry in group.entries if not entry.id and entry.value == one.request.value)
            operations += [
                _operation(one, ("propose", one.request.value.decode()), RecordedOutcome.UNKNOWN) for _ in range(count)
            ]
    return [*operations, *proposals.values(), *_append_history(told, group)]


def _append_history(told: list[RecordedRequest], group: Group) -> Iterator[Operation]:
    """Yield a proposal for each appended entry without an id, and a length read for each conflict."""
    appends = sorted((one for one in told if one.request.verb in APPEND_VERBS), key=lambda one: one.invoked)
    for entry in (entry for entry in group.entries if not entry.id):
        senders = (one for one in appends if entry.value in (one.request.value, *one.request.values))
        if (first := next(senders, None)) is not None:
            yield _operation(first, ("propose", _token(entry)), RecordedOutcome.UNKNOWN)
    for one in (one for one in appends if one.outcome is OutcomeKind.CONFLICT):
        # A request may share the response to an earlier copy that is still in flight.
        invoked = next(other.invoked for other in appends if other.request.id == one.request.id)
        yield _operation(replace(one, invoked=invoked), ("length",), RecordedOutcome.DONE, one.last_revision)


def decree_history(one: RecordedRequest) -> list[Operation]:
    """Convert a decree request to an operation. Return an empty list if the request had no effect."""
    verb = one.request.verb
    entries = one.entries
    if verb in _DECIDES:
        asked = ("decide", one.request.id or one.request.value.decode())
        if one.outcome in (OutcomeKind.NOT_DONE, OutcomeKind.REJECTED):
            return []
        if one.outcome is not OutcomeKind.DONE:
            return [_operation(one, asked, RecordedOutcome.UNKNOWN)]
        return [_operation(one, asked, RecordedOutcome.DONE, _token(entries[0]))]
    if verb == "query" and one.outcome is OutcomeKind.DONE:
        return [_operation(one, ("query",), RecordedOutcome.DONE, _token(entries[0]))]
    if verb == "query" and one.outcome is OutcomeKind.UNDECIDED:
        return [_operation(one, ("query",), RecordedOutcome.DONE)]
    # A read that found the value counts as a query. An empty one proves nothing, as its replica may be behind.
    if verb == "read" and entries:
        return [_operation(one, ("query",), RecordedOutcome.DONE, _token(entries[0]))]
    return []


def _merge_proposal(proposals: dict[str, Operation], operations: list[Operation], one: RecordedRequest) -> None:
    """Merge a request into the proposal with the same id, and add its response to `operations`.

    The proposal keeps the earliest invocation and the earliest response of all its requests.
    """
    token = one.request.id
    asked = ("propose", token)
    known = proposals.get(token)
    if known is None or one.invoked < known.invoked:
        base = _operation(one, asked, RecordedOutcome.UNKNOWN)
        known = replace(known, client=base.client, invoked=base.invoked) if known is not None else base
    if one.outcome is OutcomeKind.DONE:
        revision = one.entries[0].revision
        # Each response counts as a read of the one entry at that revision.
        operations.append(_operation(one, ("read", revision, 1), RecordedOutcome.DONE, (token,)))
        if known.responded is None or one.responded < known.responded:
            known = replace(known, outcome=RecordedOutcome.DONE, responded=one.responded, output=revision)
    proposals[token] = known


def _page_read(one: RecordedRequest) -> list[Operation]:
    """Convert a log page to a read of exactly its entries. An empty page proves nothing and is skipped."""
    if not one.entries:
        return []
    tokens = tuple(_token(entry) for entry in one.entries)
    return [_operation(one, ("read", one.entries[0].revision, len(tokens)), RecordedOutcome.DONE, tokens)]


def _operation(
    one: RecordedRequest,
    asked: tuple[str | int, ...],
    outcome: RecordedOutcome,
    output: str | int | tuple[str, ...] | None = None,
) -> Operation:
    """Convert a request to an operation. Only a completed operation has a response time."""
    responded = one.responded if outcome is RecordedOutcome.DONE else None
    return Operation(one.client, one.request.key or LOG, asked, output, one.invoked, responded, outcome)


def _token(entry: Entry) -> str:
    return entry.id or entry.value.decode()
