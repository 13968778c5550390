"""Compare the answers to proposals with the final log, by the rules of docs/json-channels.md.

These rules use only what a user can record: the requests, the answers and the entries. They know nothing about how a
node reaches an answer, and so judge simulated runs and real processes alike.

A *copy* is one transmission of a proposal. Equal values do not show which proposal an entry belongs to, so each entry
needs a proposal that can explain it: one that was sent earlier, whose conditions hold there, and that was not refused.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence

from msgspec import Raw, Struct
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.headers import bare
from redpaxos.protocol.values import Append, Entry
from redpaxos.simulation.checkers.facts import streams_of
from redpaxos.simulation.world.trace import render

_USED_ID = re.compile(r"already chosen at revision (\d+), whose value is (\w+)")
_TOO_LARGE = re.compile(r"bytes.*, at most \d+ are allowed")

# An id, and each value with its stream.
_Content = tuple[str, tuple[tuple[str, bytes], ...]]


class Answer(Struct, frozen=True):
    """A message on `chosen`, `rejected` or a reply channel, or the outcome of a client's call in that form."""

    group: str = ""
    id: str | None = None
    revision: int = 0
    value: Raw = Raw()
    version: int = 0
    reason: str = ""
    stream: str = ""
    last_version: int | None = None
    last_revision: int | None = None
    after: str = ""

    @property
    def is_final(self) -> bool:
        """Whether the answer states an outcome."""
        return not self.reason.startswith("unknown:")

    @property
    def is_refusal(self) -> bool:
        """Whether the answer says that its proposal adds nothing. A used id or a forgotten decree may be its own."""
        may_be_own = _USED_ID.search(self.reason) or "forgotten" in self.reason
        return bool(self.reason) and self.is_final and not may_be_own

    @property
    def is_about_size(self) -> bool:
        """Whether the answer says that the values exceed `value_bytes`."""
        return _TOO_LARGE.search(self.reason) is not None

    def __str__(self) -> str:
        return repr(self.reason) if self.reason else f"revision {self.revision}"


class Proposal(Struct, eq=False):
    """A published request or a client's call, and the answers that were meant for it alone."""

    append: Append
    # The group had at least this many entries before the first copy was sent.
    known_count: int = 0
    is_call: bool = False
    copy_count: int = 1
    answers: list[Answer] = []


class AnswerHistory(Struct):
    """The proposals to the log or to one decree, their answers, and all entries with their original values."""

    entries: Sequence[Entry]
    group: str = LOG
    proposals: list[Proposal] = []
    # The messages on `chosen` and `rejected`.
    broadcasts: list[Answer] = []
    erased: Collection[int] = ()
    # The ids of entries below this revision may have expired.
    first_id_revision: int = 1
    # Whether the proposers have different `value_bytes`.
    has_mixed_limits: bool = False


IsDelayed = Callable[[Proposal, Answer, Entry], bool]
"""Returns whether the entry may come from a copy that met another state than the copy which got this refusal."""


def wrong_answers(history: AnswerHistory, is_delayed: IsDelayed) -> Iterator[str]:
    """Yield a description of each answer that the entries contradict."""
    judge = _Judge(history, is_delayed)
    yield from judge.wrong_replies()
    yield from judge.wrong_broadcasts()
    yield from judge.unexplained_entries()


def lost_or_doubled(history: AnswerHistory) -> Iterator[str]:
    """Yield each proposal without an id whose values are not in the log once for each copy. Only a failure allows that.

    A conditional proposal may be refused instead.
    """
    counts = Counter(content for _, content in _appends_in(history.entries))
    published = [each for each in history.proposals if not (each.append.id or each.is_call)]
    sent = [each.append for each in published for _ in range(each.copy_count)]
    sent_counts = Counter(map(_content_of, sent))
    required_counts = Counter(_content_of(append) for append in sent if not append.is_conditional)
    for proposal in published:
        content = _content_of(proposal.append)
        if counts[content] > sent_counts[content]:
            yield f"a planned handover doubles a proposal: {render(proposal.append)}"
        elif counts[content] < required_counts[content]:
            yield f"a planned handover loses a proposal: {render(proposal.append)}"


def is_settled(history: AnswerHistory, answer: Answer) -> bool:
    """Return whether a publisher may stop retrying: the answer is final, or no retry can get a better one."""
    if answer.is_final:
        return True
    if answer.after:
        return all(entry.id != answer.after for entry in history.entries[history.first_id_revision - 1 :])
    return history.has_mixed_limits and answer.is_about_size


class _Judge:
    """Applies the rules to one history."""

    def __init__(self, history: AnswerHistory, is_delayed: IsDelayed) -> None:
        self._history = history
        self._is_delayed = is_delayed
        # What each append has added, by its first revision.
        self._contents = dict(_appends_in(history.entries))
        self._senders: defaultdict[_Content, list[Proposal]] = defaultdict(list)
        self._publishers: defaultdict[str, list[Proposal]] = defaultdict(list)
        self._refusals: dict[Proposal, list[Answer]] = {}
        for proposal in history.proposals:
            self._senders[_content_of(proposal.append)].append(proposal)
            self._refusals[proposal] = [answer for answer in proposal.answers if answer.is_refusal]
            if proposal.append.id and not proposal.is_call:
                self._publishers[proposal.append.id].append(proposal)
        for answer in history.broadcasts:
            publishers = self._publishers[answer.id or ""]
            if answer.is_refusal and len(publishers) == 1:
                self._refusals[publishers[0]].append(answer)

    def wrong_replies(self) -> Iterator[str]:
        """Check the answers that belong to a single proposal."""
        owners: dict[int, Proposal] = {}
        for proposal in self._history.proposals:
            for answer in proposal.answers:
                problem = self._wrong_entry(answer) or self._wrong_answer(proposal, answer)
                takes_entry = answer.revision and not proposal.append.id and self._history.group == LOG
                if takes_entry and owners.setdefault(answer.revision, proposal) is not proposal:
                    problem = problem or "one entry is acknowledged for two proposals"
                if problem:
                    yield f"{problem}: {render(proposal.append)} is told {answer}"

    def wrong_broadcasts(self) -> Iterator[str]:
        """Check the answers that carry only an id. One that reports a used id must be right for some proposal."""
        for answer in self._history.broadcasts:
            problem = self._wrong_entry(answer)
            if not problem and _USED_ID.search(answer.reason):
                problems = (self._wrong_answer(each, answer) for each in self._publishers[answer.id or ""])
                problem = min(problems, default="" if answer.id else "a proposal without an id repeats nothing")
            if problem:
                yield f"{problem}: the id {answer.id!r} is told {answer}"

    def _wrong_entry(self, answer: Answer) -> str:
        """Check the entry that an answer shows. An erased entry and the outcome of a call show no value."""
        if answer.revision > len(self._history.entries):
            return "an announced entry does not exist"
        if not answer.value:
            return ""
        entry = self._history.entries[answer.revision - 1]
        shown = answer.id or "", bytes(answer.value), answer.stream, answer.version
        is_same = shown == (entry.id, bare(entry.value), entry.stream, entry.version)
        return "" if is_same else "an announced entry is not the log's"

    def _wrong_answer(self, proposal: Proposal, answer: Answer) -> str:
        if answer.group not in ("", self._history.group):
            return "an answer concerns another group"
        # The publisher of a decree is told the winner, whoever proposed it.
        if self._history.group != LOG and answer.revision and not proposal.is_call:
            return ""
        if (answer.id or "") != proposal.append.id:
            return "an answer has another id"
        if used := _USED_ID.search(answer.reason):
            return self._wrong_used_id(proposal.append, int(used[1]), is_erased=used[2] == "erased")
        return self._wrong_acknowledgement(proposal, answer.revision) if answer.revision else ""

    def _wrong_acknowledgement(self, proposal: Proposal, revision: int) -> str:
        if self._contents.get(revision) != _content_of(proposal.append):
            return "an acknowledged value is not at its revision"
        if proposal.append.id:
            return ""
        if revision <= proposal.known_count:
            return "a new proposal is acknowledged with an older entry"
        return "" if self._holds(proposal.append, revision) else "an acknowledged condition did not hold"

    def _wrong_used_id(self, append: Append, revision: int, *, is_erased: bool) -> str:
        """Check the claim that the append's id belongs to an erased entry, or else to other values."""
        entry_id, values = self._contents.get(revision, ("", ()))
        if self._history.group == LOG and (not entry_id or entry_id != append.id):
            return "a refusal names the entry of another id"
        if is_erased:
            is_true = any(revision + offset in self._history.erased for offset in range(len(values)))
            return "" if is_true else "an intact entry is reported as erased"
        return "a committed proposal is reported as different" if (entry_id, values) == _content_of(append) else ""

    def unexplained_entries(self) -> Iterator[str]:
        """Check that some proposal explains each append. Content that no recorded proposal has is not judged."""
        revisions: dict[str, int] = {}
        for revision, content in self._contents.items():
            entry = self._history.entries[revision - 1]
            if entry.id and revisions.get(entry.id, 0) >= self._history.first_id_revision:
                yield f"an id is in the log twice: {render(entry)}"
            revisions[entry.id] = revision
            senders = [each for each in self._senders[content] if each.known_count < revision]
            able = [each for each in senders if self._holds(each.append, revision)]
            if senders and not able:
                yield f"a condition did not hold: {render(senders[0].append)} is at revision {revision}"
            elif able and all(self._refusal_against(each, entry) for each in able):
                told = f"{render(able[0].append)} is told {self._refusal_against(able[0], entry)}"
                yield f"a refused proposal is committed: {told}, and is at revision {revision}"

    def _holds(self, append: Append, revision: int) -> bool:
        """Return whether the append's conditions held just before this revision."""
        entries = self._history.entries
        if append.if_last_revision not in (None, revision - 1):
            return False
        if append.after and all(entry.id != append.after for entry in entries[: revision - 1]):
            return False
        for part in append.parts:
            if part.if_version not in (None, entries[revision - 1].version - 1):
                return False
            revision += part.count
        return True

    def _refusal_against(self, proposal: Proposal, entry: Entry) -> Answer | None:
        """Return a refusal which rules out that this proposal has added the entry, or None."""
        for other in self._senders[_content_of(proposal.append)]:
            for refusal in self._refusals[other] if other.append == proposal.append else ():
                is_invalid = not other.is_call and self._is_invalid(refusal)
                if is_invalid or (other is proposal and self._binds(proposal, refusal, entry)):
                    return refusal
        return None

    def _is_invalid(self, refusal: Answer) -> bool:
        """Return whether every node must refuse every equal request, whatever its log has."""
        if refusal.is_about_size:
            return not self._history.has_mixed_limits
        return not refusal.reason.startswith("conflict:") and not refusal.after

    def _binds(self, proposal: Proposal, refusal: Answer, entry: Entry) -> bool:
        """Return whether a refusal that depends on the log or on a node's limit holds for all copies."""
        # A copy that outlives its id is a new request.
        if entry.id and entry.revision < self._history.first_id_revision:
            return False
        if proposal.is_call:
            return True
        if refusal.is_about_size or _is_ahead(proposal.append, refusal):
            return self._is_sent_once(proposal) and not self._is_delayed(proposal, refusal, entry)
        # Without an id, each copy is a request of its own.
        return bool(entry.id) or self._is_sent_once(proposal)

    def _is_sent_once(self, proposal: Proposal) -> bool:
        """Return whether a proposal has a single copy. With an id, a copy may have other headers or another reply."""
        append = proposal.append
        senders = self._senders[_content_of(append)] if append.id else [proposal]
        return sum(each.copy_count for each in senders if replace(each.append, values=append.values) == append) == 1


def _is_ahead(append: Append, refusal: Answer) -> bool:
    """Return whether the failed condition is above the last version or revision, and so may hold later."""
    if refusal.last_version is not None:
        versions = (part.if_version or 0 for part in append.parts if part.stream == refusal.stream)
        return refusal.last_version < max(versions, default=0)
    return refusal.last_revision is not None and refusal.last_revision < (append.if_last_revision or 0)


def _content_of(append: Append) -> _Content:
    return append.id, tuple(zip(streams_of(append), map(bare, append.values), strict=True))


def _appends_in(entries: Sequence[Entry]) -> Iterator[tuple[int, _Content]]:
    """Yield the first revision and the content of each append."""
    start = 0
    while start < len(entries):
        batch = entries[start : start + (entries[start].count or 1)]
        yield start + 1, (batch[0].id, tuple((entry.stream, bare(entry.value)) for entry in batch))
        start += len(batch)
