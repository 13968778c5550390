"""The long polls that wait for an entry of their selection.

A poll is *held* only while no entry from its position to the end of the log belongs to its selection. A held poll of a
prefix or a time is answered from the new entries alone, so it survives a trim of the entries that it has passed.

A client renews all its polls with one request a second, and so finds those that the node has lost.

After a page that reaches the end of the log, a follower would only send its poll again. With `ahead_bytes`, the node
*continues* the poll instead: it holds that next poll as if the client had sent it. Each page still answers one number,
so a lost page is noticed like any other.
"""

from collections.abc import Container, Sequence

from msgspec.structs import replace

from redpaxos.protocol.effects import Send
from redpaxos.protocol.messages.log import ReadSelection, SelectedPage, Selection
from redpaxos.protocol.slots.packed_entries import PackedEntries, skeletons_of, with_values
from redpaxos.protocol.slots.packed_pages import for_page
from redpaxos.protocol.slots.packs import value_count
from redpaxos.protocol.values import VisibleEntry, unpacked_size
from redpaxos.replica.requests.read_responses import Caller

_ENTRY_BYTES = 256  # Each entry counts this much against `ahead_bytes`, besides its value.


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
                del self.polls[caller]
                to_read.append((caller[0], request))
                continue
            page = _extended(held_page, request.selection, entries)
            if page.entries or page.slots:
                del self.polls[caller]
                pages.append(Send(caller[0], self._continued(caller[0], request, page)))
        return pages, to_read

    def _continued(self, client: str, request: ReadSelection, page: SelectedPage) -> SelectedPage:
        """Hold the poll that follows a page, if the request allows that. Return the page to send."""
        left_bytes = request.ahead_bytes - _size_of(page) if request.ahead_bytes else 0
        position = page.next_position
        if left_bytes <= 0 or position < page.end_revision:
            return page
        selection = replace(request.selection, position=position)
        following = replace(request, number=request.number + 1, selection=selection, ahead_bytes=left_bytes)
        self.hold(client, following, SelectedPage(following.number, (), page.first_revision, position, position))
        return replace(page, is_continued=True)


def _size_of(page: SelectedPage) -> int:
    """Return how much a page counts against `ahead_bytes`."""
    packed = [unpacked_size(slot.value) + _ENTRY_BYTES * value_count(slot.value) for slot in page.slots]
    return sum(packed) + sum([len(entry.value) + _ENTRY_BYTES for entry in page.entries])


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
