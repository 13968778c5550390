"""Check and trace the proposals of Client.propose_each(), which rpc/each.py appends."""

import reprlib
from collections.abc import Iterable, Mapping
from typing import Any, Required, TypedDict
from uuid import UUID

from redpaxos.decisions import Decision
from redpaxos.errors import RedpaxosError, RejectedError
from redpaxos.paxos.headers import Headers
from redpaxos.paxos.values import Append, Part
from redpaxos.rpc import spans
from redpaxos.rpc.arguments import WrongTypeError, checked_id, checked_stream, stored_values, to_json
from redpaxos.rpc.each import append_each
from redpaxos.rpc.thread import ClientThread


class Proposal(TypedDict, total=False):
    """One dict for Client.propose_each(). Its keys are arguments of propose(), and only `value` is required.

    >>> Proposal(value="tea", id="row-1")
    {'value': 'tea', 'id': 'row-1'}
    """

    value: Required[Any]
    id: str | UUID | None
    stream: str | None
    headers: Headers | None


_KEYS = Proposal.__required_keys__ | Proposal.__optional_keys__


def propose_each(thread: ClientThread, proposals: Iterable[Proposal], seconds: float) -> list[Decision]:
    """Return the entry of each proposal, or raise the error of the first that fails, with its `index`."""
    entries: list[Decision] = []
    try:
        appends, invalid = _read(proposals)
        if appends:
            _append(thread, appends, seconds, entries)
        if invalid is not None:
            raise invalid
    except RedpaxosError as error:
        error.index = len(entries)
        error.add_note(f"propose_each() has stopped at index {error.index}")
        raise
    return entries


def _read(proposals: Iterable[Proposal]) -> tuple[list[Append], RejectedError | None]:
    """Read all proposals. Return the appends of those before the first invalid one, and that one's error."""
    given: object = proposals
    if isinstance(given, str | bytes | Mapping) or not isinstance(given, Iterable):
        raise WrongTypeError(f"proposals must be a list of dicts, found {reprlib.repr(given)}")
    appends = []
    invalid = None
    for proposal in proposals:
        if invalid is None:
            try:
                appends.append(_append_of(proposal))
            except RejectedError as error:
                invalid = error
    return appends, invalid


def _append_of(proposal: object) -> Append:
    if not isinstance(proposal, Mapping):
        raise WrongTypeError(f"a proposal must be a dict with the key 'value', found {type(proposal).__name__}")
    for key in proposal:
        if key not in _KEYS:
            raise RejectedError(f"a proposal has only the keys value, id, stream and headers, found {key!r:.40}")
    if "value" not in proposal:
        raise RejectedError("a proposal needs the key 'value'")
    values: tuple[bytes, ...] = (to_json(proposal["value"]),)
    if (headers := proposal.get("headers")) is not None:
        values = stored_values(values, headers)
    stream = proposal.get("stream")
    parts = () if stream is None else (Part(checked_stream(stream), 1),)
    return Append(checked_id(proposal.get("id")), values, parts=parts)


def _append(thread: ClientThread, appends: list[Append], seconds: float, entries: list[Decision]) -> None:
    """Append in order, and add each entry to `entries`. With tracing, each append has its own span."""
    engine = thread.engine
    sendings: list[spans.Sending] = []
    traced = [append.values for append in appends]
    if (observer := spans.observer) is not None:
        streams = [append.parts[0].stream if append.parts else "" for append in appends]
        sendings = [observer.send(engine.cluster, *each) for each in zip(streams, traced, strict=True)]
        traced = [sending.values for sending in sendings]
    try:
        thread.run(append_each, engine, appends, traced, seconds, entries)
    except BaseException as error:
        for index, sending in enumerate(sendings):
            sending.end(None if index < len(entries) else error)
        raise
    for sending in sendings:
        sending.end(None)
