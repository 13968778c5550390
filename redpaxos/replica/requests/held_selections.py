"""The long polls that wait for an entry of their selection.

A poll is *held* only while no entry from its position to the end of the log belongs to its selection. A held poll of a
prefix or a time is answered from the new entries alone, so it survives a trim of the entries that it has passed.

A client renews all its polls with one request a second, and so finds those that the node has lost.
"""

from collections.abc import Container, Sequence

from redpaxos.protocol.effects import Send
from redpaxos.protocol.messages.log import ReadSelection, SelectedPage, Selection
from redpaxos.protocol.slots.packed_entries import PackedEntries, skeletons_of, with_values
from redpaxos.protocol.slots.packed_pages import for_page
from redpaxos.protocol.values import VisibleEntry
from redpaxos.replica.requests.read_responses import Caller


class HeldSelections:
    """The held polls of one node. Its owner must pass every new entry to wake(), or else call clear()."""

    def __init__(self, limit_count: int) -> None:
        self._limit_count = limit_count
        # Each request with the empty page that was held back. The least recently renewed one is first.
        self.polls: dict[Caller, tuple[ReadSelection, SelectedPage]] = {}

    def hold(self, client: str, request: ReadSelection, page: SelectedPage) -> None:
        """Hold a poll. If that evicts another poll, its client retries."""
        if len(self.polls) >= self._limit_count:
            del self.polls[next(iter(self.polls))]
        self.polls[client, request.number] = request, page

    def renew(self, client: str, numbers: Container[int]) -> None:
        """Make these polls the last to be evicted, and drop the client's others, which it has abandoned."""
        for number in [number for name, number in self.polls if name == client]:
            poll = self.polls.pop((client, number))
            if number in numbers:
                self.polls[client, number] = poll

    def clear(self) -> None:
        """Drop all polls. Their clients retry."""
        self.polls.clear()

    def wake(self, entries: Sequence[VisibleEntry]) -> tuple[list[Send], list[tuple[str, ReadSelection]]]:
        """Remove the polls that a slot's entries concern.

        Return the pages for polls of the log, and the polls of streams with their clients, to be read from the store.
        """
        streams = {entry.stream for entry in skeletons_of(entries)}
        pages = []
        to_read = []
        for caller in [caller for caller, (request, _) in self.polls.items() if _has_any(request.selection, streams)]:
            request, held_page = self.polls[caller]
            if request.selection.stream:
                to_read.append((caller[0], request))
            else:
                page = _extended(held_page, request.selection, entries)
                if not (page.entries or page.slots):
                    continue
                pages.append(Send(caller[0], page))
            del self.polls[caller]
        return pages, to_read


def _has_any(selection: Selection, streams: set[str]) -> bool:
    """Return whether a selection may contain an entry of any of these streams."""
    if selection.stream:
        return selection.stream in streams
    return any(stream.startswith(selection.prefix) for stream in streams)


def _extended(page: SelectedPage, selection: Selection, entries: Sequence[VisibleEntry]) -> SelectedPage:
    """Return a held page of the log with the selected entries of the latest slot."""
    skeletons = skeletons_of(entries)
    later = [entry for entry in skeletons if entry.revision >= page.next_position and entry.time >= selection.since]
    selected = [entry for entry in later if entry.stream.startswith(selection.prefix)] if selection.prefix else later
    count = selection.limit or len(selected)
    end_revision = skeletons[-1].revision + 1
    next_revision = selected[count].revision if count < len(selected) else end_revision
    selected = selected[:count]
    revisions = page.first_revision, end_revision, next_revision
    # Entries that are still packed have no erased value. Trimmed ones would be missing from them.
    if selection.takes_slots and isinstance(entries, PackedEntries) and len(entries) == entries.learned.command_count:
        packed = for_page(entries.learned, [entry.revision for entry in selected])
        if packed:
            return SelectedPage(page.number, (), *revisions, slots=(packed,))
    return SelectedPage(page.number, tuple(with_values(selected, entries)), *revisions)
