"""Store the outcomes of reserved calls, as edits of their streams. reservations.py explains why that is safe."""

from collections.abc import Collection, Sequence
from functools import partial

from redpaxos.consumers import reservations
from redpaxos.consumers.dispatcher import Dispatcher
from redpaxos.consumers.edits import edit_streams
from redpaxos.consumers.redaction import gone_among, redacted
from redpaxos.consumers.reservations import Outcome
from redpaxos.locks.holding import Holding
from redpaxos.machines.kv.consumers import Record, Straggler


def store_outcomes(dispatcher: Dispatcher, claim: Holding, outcomes: Sequence[Outcome]) -> None:
    """Move the streams of these outcomes past their entries, as a skip would, or give them their failures."""
    job = dispatcher.job
    own_shards = dispatcher.schedule.fresh.shards
    by_name: dict[str, list[tuple[Outcome, list[int]]]] = {}
    for outcome in outcomes:
        for name, entries in reservations.by_stream(outcome.call, job.options.kind.name_of).items():
            by_name.setdefault(name, []).append((outcome, [entry.revision for entry in entries]))
    parked: dict[tuple[str, int], str] = {}

    def has_rival(record: Record, name: str, revisions: list[int]) -> bool:
        """Return whether another worker may be repeating these entries, whose call has outlasted an earlier claim.

        The stream must then wait for that worker's call, which could otherwise finish after later entries.
        """
        hung = {each for token, marks in record.marks.items() if token != claim.token for each in marks.hung}
        return record.shard_of(name) not in own_shards or not hung.isdisjoint(revisions)

    def after_outcomes(record: Record, name: str, straggler: Straggler) -> Straggler:
        for outcome, revisions in by_name[name]:
            if outcome.call.has_outlasted_claim and has_rival(record, name, revisions):
                continue
            straggler = reservations.after(outcome, reservations.without_reservation(straggler, revisions), revisions)
        return straggler

    def edit(record: Record, stragglers: dict[str, Straggler]) -> dict[str, Straggler]:
        edited = {name: after_outcomes(record, name, each) for name, each in stragglers.items()}
        edited |= redacted(edited, partial(gone_among, job.new_reader()))
        for name, each in edited.items():
            if each.error and not stragglers[name].error:
                parked[record.stream_of(name), each.position] = each.error
        return {name: each for name, each in edited.items() if each != stragglers[name]}

    def issue_receipts(names: Collection[str]) -> None:
        """Do this after each write, because the claim may end before the last. A confirmed call has one entry."""
        with dispatcher.lock:
            dispatcher.issue_receipts([outcome.call for name in names for outcome, _ in by_name[name]])

    has_errors = any(each.failure is not None and each.failure.error for each in outcomes)
    edit_streams(
        job.keys, edit, job.request_seconds, names=by_name, claim=claim, may_quote=has_errors, on_stored=issue_receipts
    )
    for (stream, revision), error in parked.items():
        dispatcher.failure_log.note_parked(stream, revision, error, kind=job.options.kind)
