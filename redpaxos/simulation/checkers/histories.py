"""Build histories for the linearizability checker from the responses that clients received.

An entry is identified by a *token*: its id, or its value if it has no id. All requests with the same id count as one
proposal, which took effect between the first request and the first response. Each further response counts as a read of
the entry's revision. A log read covers only the entries on its page, because a replica may lag. Two kinds of response
do count as a read of the log's length: the end of the log as confirmed by a quorum, and the last revision that a
conflict reports.

Requests whose verb contains "door" are published on the JSON channel and receive no response.
"""

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.protocol.values import Entry
from redpaxos.simulation.checkers.facts import Group
from redpaxos.simulation.checkers.machine_histories import (
    store_history,
    sum_history,
    unexplained_answer,
    wrong_execution,
    wrong_revision,
)
from redpaxos.simulation.checkers.quota_model import wrong_admission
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


def judge(observed: list[RecordedRequest], log: Group, machines: Machines) -> Inconsistency | None:
    """Return the first linearizability violation in the responses of a run, or None.

    An inconclusive search also counts as a failure. Histories are checked per key, so three further checks compare the
    responses across keys and with the log.
    """
    for model, operations in histories(observed, log):
        verdict = check(operations, model)
        if isinstance(verdict, NotLinearizable | Inconclusive):
            return Inconsistency(verdict.text())
    return (
        wrong_revision(observed)
        or wrong_execution(observed, log.reference)
        or unexplained_answer(observed, log, machines)
        or wrong_admission(log, machines)
    )


def histories(observed: list[RecordedRequest], log: Group) -> Iterator[tuple[Model[Any], list[Operation]]]:
    """Yield the histories of the log, the decrees, the key-value store and its sums, each with its model.

    A *sum* is a counter in the store, or the number of claims on a key.
    """
    without_machines = [record for record in observed if record.request.verb not in MACHINE_VERBS]
    # The `key` of these requests names a decree, or is empty for the log.
    to_log = [record for record in without_machines if not record.request.key]
    to_decrees = [record for record in without_machines if record.request.key]
    # An id that has expired may be used again, which the model does not allow. Then only the invariants "one log" and
    # "outcomes" check the log.
    are_ids_unique = len(log.revisions) == sum(1 for entry in log.entries if entry.id)
    if are_ids_unique:
        yield AppendOnlyLog(), log_history(to_log, log)
    yield Decree(), [operation for record in to_decrees for operation in decree_history(record)]
    yield KeyValueModel(), store_history(observed)
    yield Sum(), list(sum_history(observed))


def log_history(observed: list[RecordedRequest], group: Group) -> list[Operation]:
    """Return the proposals to the log, and the reads of it."""
    proposals: dict[str, Operation] = {}
    operations: list[Operation] = []
    for record in observed:
        if record.request.verb in _PROPOSES and record.request.id:
            _merge_proposal(proposals, operations, record)
        elif record.request.verb == "read" and record.outcome is OutcomeKind.DONE:
            operations += _page_read(record)
        elif record.request.verb in ("end", "select-confirmed") and record.outcome is OutcomeKind.DONE:
            operations.append(_operation(record, ("length",), RecordedOutcome.DONE, record.end_revision - 1))
        elif record.request.verb == "door":
            # This proposal has no id, so it may be executed once for each node that receives it. Add one proposal of
            # unknown outcome for each matching log entry.
            count = sum(1 for entry in group.entries if not entry.id and entry.value == record.request.value)
            operations += [
                _operation(record, ("propose", record.request.value.decode()), RecordedOutcome.UNKNOWN)
                for _ in range(count)
            ]
    return [*operations, *proposals.values(), *_append_history(observed, group)]


def _append_history(observed: list[RecordedRequest], group: Group) -> Iterator[Operation]:
    """Yield a proposal for each appended entry without an id, and a length read for each conflict."""
    appends = sorted(
        (record for record in observed if record.request.verb in APPEND_VERBS), key=lambda record: record.invoked
    )
    for entry in (entry for entry in group.entries if not entry.id):
        senders = (record for record in appends if entry.value in (record.request.value, *record.request.values))
        if (first := next(senders, None)) is not None:
            yield _operation(first, ("propose", _token(entry)), RecordedOutcome.UNKNOWN)
    # The conflict of an append to streams may concern a version, which appends.py checks.
    for record in (each for each in appends if each.outcome is OutcomeKind.CONFLICT and not each.request.parts):
        # A request may share the response to an earlier copy that is still in flight.
        invoked = next(other.invoked for other in appends if other.request.id == record.request.id)
        yield _operation(replace(record, invoked=invoked), ("length",), RecordedOutcome.DONE, record.last_revision)


def decree_history(record: RecordedRequest) -> list[Operation]:
    """Convert a decree request to an operation. Return an empty list if the request had no effect."""
    verb = record.request.verb
    entries = record.entries
    if verb in _DECIDES:
        asked = ("decide", record.request.id or record.request.value.decode())
        if record.outcome in (OutcomeKind.NOT_DONE, OutcomeKind.REJECTED):
            return []
        if record.outcome is not OutcomeKind.DONE:
            return [_operation(record, asked, RecordedOutcome.UNKNOWN)]
        return [_operation(record, asked, RecordedOutcome.DONE, _token(entries[0]))]
    if verb == "query" and record.outcome is OutcomeKind.DONE:
        return [_operation(record, ("query",), RecordedOutcome.DONE, _token(entries[0]))]
    if verb == "query" and record.outcome is OutcomeKind.UNDECIDED:
        return [_operation(record, ("query",), RecordedOutcome.DONE)]
    # A read that found the value counts as a query. An empty one proves nothing, as its replica may be behind.
    if verb == "read" and entries:
        return [_operation(record, ("query",), RecordedOutcome.DONE, _token(entries[0]))]
    return []


def _merge_proposal(proposals: dict[str, Operation], operations: list[Operation], record: RecordedRequest) -> None:
    """Merge a request into the proposal with the same id, and add its response to `operations`.

    The proposal keeps the earliest invocation and the earliest response of all its requests.
    """
    token = record.request.id
    asked = ("propose", token)
    known = proposals.get(token)
    if known is None or record.invoked < known.invoked:
        base = _operation(record, asked, RecordedOutcome.UNKNOWN)
        known = replace(known, client=base.client, invoked=base.invoked) if known is not None else base
    if record.outcome is OutcomeKind.DONE:
        revision = record.entries[0].revision
        # Each response counts as a read of the one entry at that revision.
        operations.append(_operation(record, ("read", revision, 1), RecordedOutcome.DONE, (token,)))
        if known.responded is None or record.responded < known.responded:
            known = replace(known, outcome=RecordedOutcome.DONE, responded=record.responded, output=revision)
    proposals[token] = known


def _page_read(record: RecordedRequest) -> list[Operation]:
    """Convert a log page to a read of exactly its entries. An empty page proves nothing and is skipped."""
    if not record.entries:
        return []
    tokens = tuple(_token(entry) for entry in record.entries)
    return [_operation(record, ("read", record.entries[0].revision, len(tokens)), RecordedOutcome.DONE, tokens)]


def _operation(
    record: RecordedRequest,
    asked: tuple[str | int, ...],
    outcome: RecordedOutcome,
    output: str | int | tuple[str, ...] | None = None,
) -> Operation:
    """Convert a request to an operation. Only a completed operation has a response time."""
    responded = record.responded if outcome is RecordedOutcome.DONE else None
    return Operation(record.client, record.request.key or LOG, asked, output, record.invoked, responded, outcome)


def _token(entry: Entry) -> str:
    return entry.id or entry.value.decode()
