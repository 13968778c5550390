"""Check the callers' responses against the book at the end of the run.

The other checkers follow the changes in the log. This one knows only what the methods mean, so it also finds a change
that was applied to a state on which its call never ran.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import permutations

from msgspec.msgpack import decode

from redpaxos.classes.replicated import Answer, NoResult, describe_call
from redpaxos.paxos.machines.port import Machine
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.simulation.checkers.recorded_request import RecordedRequest
from tests.simulation.classes.books import Line, Receipt, TippedAccount, checksum_of
from tests.simulation.classes.plans import BOOK, question_of


def inconsistencies(records: list[RecordedRequest], book: Machine) -> Iterator[str]:
    """Yield the errors in the responses or in the book, a replica's state machine with the second version."""
    everything = decode(book.query(question_of("everything")), type=Answer)
    if isinstance(everything, NoResult):
        yield f"the book cannot be read: {everything.reason}"
        return
    lines, accounts, tip_count = decode(everything, type=tuple[list[Line], dict[str, TippedAccount], int])
    requests = [one for one in records if one.request.key == BOOK]
    yield from _miscounted_calls(requests, lines)
    yield from _wrong_receipts(requests, lines)
    yield from _wrong_order(requests, lines)
    yield from _wrong_fields(requests, lines, accounts, tip_count)


def has_raised(one: RecordedRequest) -> bool:
    return one.body.startswith(b"raised ")


def answer_to(one: RecordedRequest) -> Receipt | NoResult | None:
    """Return a request's receipt, or why its method had none. None if the request has raised, or has no response."""
    if one.outcome is not OutcomeKind.DONE or has_raised(one):
        return None
    answer = decode(one.body, type=Answer)
    return answer if isinstance(answer, NoResult) else decode(answer, type=Receipt)


def _allowed_counts(call: RecordedRequest) -> tuple[int, ...]:
    """Return how many lines a call may have in the book, given the response that its caller received."""
    if call.outcome in (None, OutcomeKind.UNKNOWN):
        return 0, 1
    has_run = call.outcome is OutcomeKind.DONE and not isinstance(answer_to(call), NoResult)
    return (1,) if has_run else (0,)


def _miscounted_calls(requests: list[RecordedRequest], lines: list[Line]) -> Iterator[str]:
    counts = Counter(token for token, _, _ in lines)
    for one in requests:
        if one.request.verb == "call" and counts[one.request.id] not in _allowed_counts(one):
            yield f"{one.request.id} counts {counts[one.request.id]} times, and was told {one.outcome} {one.body!r}"


def _totals(lines: list[Line]) -> Counter[str]:
    totals = Counter[str]()
    for _, account, amount in lines:
        totals[account] += amount
    return totals


def _wrong_receipts(requests: list[RecordedRequest], lines: list[Line]) -> Iterator[str]:
    for one in requests:
        receipt = answer_to(one)
        if not isinstance(receipt, tuple):
            continue
        line_count, checksum, totals = receipt
        seen = lines[:line_count]
        if checksum != checksum_of(seen) or not totals.items() <= _totals(seen).items():
            yield f"{one.request.id} was told {receipt}, but the book begins with {seen}"


def _wrong_order(requests: list[RecordedRequest], lines: list[Line]) -> Iterator[str]:
    """Yield each pair of requests whose order in the book contradicts their order in time."""
    line_numbers = {token: number for number, (token, _, _) in enumerate(lines, 1)}
    # A request's place is the number of lines after it. A call comes before the reads that see just as many lines.
    places: list[tuple[RecordedRequest, tuple[int, str]]] = []
    for one in requests:
        receipt = answer_to(one)
        if one.request.id in line_numbers:
            places.append((one, (line_numbers[one.request.id], "call")))
        elif one.request.verb == "ask" and isinstance(receipt, tuple):
            places.append((one, (receipt[0], "read")))
    for (first, first_place), (second, second_place) in permutations(places, 2):
        has_ended_before = first.outcome is OutcomeKind.DONE and first.responded < second.invoked
        if has_ended_before and second_place < first_place:
            yield f"{second.request.id} at {second_place} began after {first.request.id} at {first_place} had ended"


def _wrong_fields(
    requests: list[RecordedRequest], lines: list[Line], accounts: dict[str, TippedAccount], tip_count: int
) -> Iterator[str]:
    """Yield each field that does not follow from the lines, as when a version has dropped what it does not know."""
    if {name: account.total for name, account in accounts.items()} != _totals(lines):
        yield f"the accounts {accounts} do not follow from {lines}"
    tippers = {one.request.id for one in requests if describe_call(one.request.value).startswith("tip(")}
    tips = sorted(token for token, _, _ in lines if token in tippers)
    kept = sorted(token for account in accounts.values() for token in account.tips)
    if kept != tips or tip_count != len(tips):
        yield f"the lines have the tips {tips}, the accounts have {kept}, and {tip_count} are counted"
