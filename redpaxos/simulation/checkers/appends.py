"""Check the responses to appends, both to a client's SubmitAppend and on the JSON channels.

facts.py records which appends the chosen slots rejected, and why. A response may report only such a rejection. Each
response is matched to its request by attempt number or reply name. A response without a reply name carries only an id,
and must be correct for some request with that id.
"""

import re

import msgspec

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.headers import bare, join
from redpaxos.protocol.messages.wire import NO_PREDECESSOR, Outcome, OutcomeKind, SubmitAppend, SubmitMerged
from redpaxos.protocol.values import ERASED, Append, Entry, LogCommand
from redpaxos.simulation.checkers.facts import Fail, Group, Refusal, as_append, streams_of
from redpaxos.simulation.world.trace import render

_REPLY_FIELD = re.compile(rb'"reply": "([^"]+)"')
_USED_ID = re.compile(r"already chosen at revision (\d+)")


class ChosenText(msgspec.Struct):
    """An entry published on a JSON channel."""

    group: str
    slot: int
    revision: int
    id: str | None
    ballot: Ballot
    value: msgspec.Raw = msgspec.Raw()
    erased: bool = False
    count: int = 0
    time: int = 0
    stream: str = ""
    version: int = 0
    last_versions: dict[str, int] | None = None
    repeated: bool = False
    headers: msgspec.Raw = msgspec.Raw()
    key: str = ""

    @property
    def entry(self) -> Entry:
        """Return the entry that the text shows."""
        value = ERASED if self.erased and not self.value else bytes(self.value)
        content = self.id or "", join(bytes(self.headers), value), self.count
        start, separator, _ = self.key.partition("-d")  # Only a delayed value's key has this form.
        due = int(start) if separator else 0
        return Entry(self.revision, self.slot, self.ballot, *content, self.time, self.stream, self.version, due=due)


class RejectedText(msgspec.Struct):
    """A rejection published on a JSON channel."""

    reason: str
    id: str = ""
    last_revision: int | None = None
    after: str = ""
    revision: int | None = None
    stream: str = ""
    last_version: int | None = None


class AppendChecker:
    """Compares the responses to appends with the chosen log."""

    def __init__(self, log: Group, fail: Fail) -> None:
        self._log = log
        self._fail = fail
        # What each client has sent in each attempt.
        self._attempts: dict[tuple[str, int], tuple[Append, ...]] = {}
        # The published requests, by their reply name and by their id.
        self._by_reply: dict[str, Append] = {}
        self._by_id: dict[str, list[Append]] = {}
        # The reply names of requests that a link has corrupted for some node.
        self._corrupted: set[str] = set()
        # The client and attempts that each incarnation of a node has told that an entry is new, by its revision.
        self._told_new: dict[tuple[str, int, int], tuple[str, tuple[int, ...]]] = {}

    # ---- requests ----------------------------------------------------------------------------------------------------

    def note_attempt(self, client: str, message: SubmitAppend | SubmitMerged) -> None:
        """Record one transmission of a client's request."""
        self._attempts[client, message.attempt] = tuple(map(as_append, message.commands))

    def merged_value(self, client: str, attempt: int, command_id: str) -> bytes:
        """Return the value that a client has sent with this id in a merged request, or nothing if there is none."""
        return next(
            (each.values[0] for each in self._attempts.get((client, attempt), ()) if each.id == command_id), b""
        )

    def note_published(self, command: LogCommand, reply: str) -> None:
        """Record a log request published on the JSON channel. Each reply name must belong to a single request."""
        self._by_id.setdefault(command.id, []).append(as_append(command))
        if reply:
            self._by_reply[reply] = as_append(command)

    def note_corrupted(self, payload: bytes) -> None:
        """Record that a node receives this payload corrupted, and may therefore reject it as malformed."""
        self._corrupted.update(name.decode(errors="replace") for name in _REPLY_FIELD.findall(payload))

    def is_about_corruption(self, reply: str, reason: str) -> bool:
        """Return whether a rejection concerns a corrupted payload, and not the request with this reply name."""
        return reply in self._corrupted and reason.startswith("not a proposal:")

    # ---- responses to clients ----------------------------------------------------------------------------------------

    def check_outcome(self, who: str, incarnation: int, client: str, outcome: Outcome) -> None:
        """Check a response against each attempt that it answers. requests.py checks the individual entries."""
        for attempt in outcome.attempts:
            chain = self._attempts.get((client, attempt), ())
            append = next((each for each in chain if each.id == outcome.id), chain[0] if chain else None)
            if problem := self._wrong_outcome(append, outcome):
                self._fail("outcomes", f"{who} tells {client} {render(outcome)} for {render(append)}: {problem}")
        if outcome.kind is OutcomeKind.DONE and not outcome.is_repeat:
            caller = client, outcome.attempts
            if self._told_new.setdefault((who, incarnation, outcome.entries[0].revision), caller) != caller:
                self._fail("outcomes", f"{who} tells {client} {render(outcome)}: it is not marked as a repeat")

    def _wrong_outcome(self, append: Append | None, outcome: Outcome) -> str:
        """Check a response. Return an error message, or an empty string. `append` is None for a plain Submit."""
        is_refusal = outcome.kind is OutcomeKind.CONFLICT or outcome.reason == NO_PREDECESSOR
        if append is None:
            return "it has no condition that could fail" if is_refusal else ""
        if outcome.kind is OutcomeKind.CONFLICT and outcome.stream:
            return self._wrong_refusal(append, Refusal("conflict", 0, outcome.stream, outcome.last_version))
        if outcome.kind is OutcomeKind.CONFLICT:
            return self._wrong_refusal(append, Refusal("conflict", outcome.last_revision))
        if is_refusal:
            return self._wrong_refusal(append, Refusal("missing"), Refusal("expired"))
        if outcome.kind is not OutcomeKind.DONE:
            return ""
        first = outcome.entries[0]
        revisions = range(first.revision, first.revision + max(1, first.count))
        if first.id != append.id or [entry.revision for entry in outcome.entries] != list(revisions):
            return "these are not all entries of its id"
        return ""

    def _wrong_refusal(self, append: Append, *refusals: Refusal) -> str:
        """Return an error message, unless a chosen slot rejected an equivalent append for one of these reasons.

        Appends are equivalent if they have the same id and conditions.
        """
        known = self._log.refusals_of(append)
        return "" if any(refusal in known for refusal in refusals) else f"the log's refusals are {render(tuple(known))}"

    # ---- responses on the JSON channels ------------------------------------------------------------------------------

    def check_committed(self, who: str, reply: str, text: ChosenText) -> None:
        """Check that this log entry is a valid response to the request with this reply name."""
        append = self._by_reply.get(reply)
        if append is None:
            return
        if problem := self._wrong_entry(append, text):
            self._fail("outcomes", f"{who} answers {render(append)} with {render(text.entry)}: {problem}")

    def _wrong_entry(self, append: Append, text: ChosenText) -> str:
        executed = self._log.appended.get(text.revision)
        if executed is None or (text.id or "") != append.id:
            return "that is not the first entry of its id"
        entries = self._log.entries[text.revision - 1 :][: len(executed.values)]
        last_versions = {entry.stream: entry.version for entry in entries} if text.count and text.stream else None
        if text.last_versions != last_versions:
            return f"its last versions are {last_versions}, not {text.last_versions}"
        has_same_values = list(map(bare, executed.values)) == list(map(bare, append.values))
        is_same = has_same_values and streams_of(executed) == streams_of(append)
        # With the same id, values and streams it is the same proposal, which may have had other conditions.
        is_own = is_same if append.id else executed == append
        if not text.repeated and not is_own:
            return f"it is not marked as repeated, but comes from {render(executed)}"
        if not is_same:
            return f"it has other values or streams, and comes from {render(executed)}"
        return "a request without an id repeats nothing" if text.repeated and not append.id else ""

    def check_rejected(self, who: str, reply: str, text: RejectedText) -> None:
        """Check a rejection on the channel with this reply name, or on `rejected` if the name is empty."""
        if text.revision is not None:
            return self._fail("outcomes", f"{who} publishes a refusal that has a revision: {render(text)}")
        if self.is_about_corruption(reply, text.reason):
            return None
        if reply in self._by_reply:
            requests = [self._by_reply[reply]]
        elif text.last_revision is not None or text.after or text.stream:
            requests = self._by_id.get(text.id, [])
        else:
            return None
        problems = [self._wrong_rejection(append, text) for append in requests]
        if all(problems):
            description = f"{who} refuses {render(tuple(requests))} with {render(text)}"
            self._fail("outcomes", f"{description}: {'; '.join(problems)}")
        return None

    def _wrong_rejection(self, append: Append, text: RejectedText) -> str:
        is_final = not text.reason.startswith("unknown:")
        if text.id != append.id:
            return "it has another id"
        if text.reason.startswith("conflict:") != (text.last_revision is not None or text.last_version is not None):
            return "a conflict has both its reason and the last revision or version"
        if text.last_version is not None:
            return self._wrong_refusal(append, Refusal("conflict", 0, text.stream, text.last_version))
        if text.last_revision is not None:
            return self._wrong_refusal(append, Refusal("conflict", text.last_revision))
        if text.after:
            refusals = [Refusal("expired")] if is_final else [Refusal("missing"), Refusal("expired")]
            return self._wrong_refusal(append, *refusals) if text.after == append.after else "it follows another id"
        return self._wrong_final_rejection(append, text.reason) if is_final else ""

    def _wrong_final_rejection(self, append: Append, reason: str) -> str:
        """Check a rejection that is not due to a failed condition.

        If the rejection names an entry, that entry must have the append's id. Any other rejection means that the
        append is invalid. answers.py checks that, and also the claim that the values are different.
        """
        if repeat := _USED_ID.search(reason):
            revision = int(repeat[1])
            executed = self._log.appended.get(revision)
            if executed is None or executed.id != append.id:
                return "that entry does not have its id"
            if "different" in reason:
                return ""
            is_erased = any(revision + offset in self._log.erased for offset in range(len(executed.values)))
            return "" if is_erased or revision < self._log.first_revision else "no trimmed or erased entry has its id"
        return ""
