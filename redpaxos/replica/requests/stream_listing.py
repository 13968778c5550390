"""Lists the log's streams, one page at a time, without keeping any state for a listing.

A listing goes through the store's index of names, in their order. If the store has no complete index, the listing scans
the notes of the log instead, from the beginning. Names and revisions are the same on every node, so any replica can
continue a listing. A page is made linearizable in the same way as a lookup (id_lookups.py).

A scan reports every stream that existed at the start at least once, and the client drops the duplicates:

- A page leaves out a stream only if its next version lies between the page and the revision at which the scan stops.
- The purge removes a trimmed run only if its stream has a later one. So while the scan is among trimmed entries, its
  stop moves with the end of the log. After that the stop is fixed, so that appends cannot prolong the scan.
"""

from bisect import bisect_left
from itertools import accumulate

from redpaxos.protocol.effects import Effects, sending
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.log import ListStreams, StreamsPage
from redpaxos.protocol.notes import decode_notes
from redpaxos.protocol.store.reader import StoreReader

# About 2,000 runs, which bounds how long a write waits behind a page.
_NOTES_BYTES = 64 * 1024
# Searching this many pages of notes takes about as long as listing the streams of one.
_SEARCHED_PAGE_COUNT = 8
# A page from the index has at most this many names, and about as many bytes as a page of notes.
_NAME_COUNT = 2000


class StreamLister:
    """Handles the listings of clients. Only a replica with state has this role, because any other may lack streams."""

    handles = (ListStreams,)

    def __init__(self, store_reader: StoreReader, page_bytes: int) -> None:
        self._store_reader = store_reader
        self._notes_bytes = min(page_bytes, _NOTES_BYTES)

    def handle(self, source: str, message: ListStreams) -> Effects:
        """Send the next page, which may be empty."""
        store_reader = self._store_reader
        start = max(message.next_revision, 1)
        end = store_reader.learned_end(LOG)[1]
        if start >= end or not store_reader.has_streams():
            return sending(source, StreamsPage(message.number, (), end, end))
        if page := self._page_by_name(message, end):
            return sending(source, page)
        is_stop_fixed = message.next_revision >= store_reader.horizon(LOG).first_revision
        stop = message.stop_revision if is_stop_fixed else end
        candidates, next_revision = self._search(message.prefix.encode(), start, min(stop, end))
        runs = (run for notes in candidates for run in decode_notes(notes).runs)
        last_runs = {run.stream: run for run in runs if run.stream.startswith(message.prefix)}
        streams = tuple(
            (name, store_reader.last_version(name))
            for name, run in last_runs.items()
            if not 0 < store_reader.revision_of_version(name, run.last_version + 1) < stop
        )
        return sending(source, StreamsPage(message.number, streams, next_revision, stop))

    def _page_by_name(self, request: ListStreams, end: int) -> StreamsPage | None:
        """Return the next page from the index, or None if the listing has to scan."""
        if request.first_name is None:
            return None
        names = self._store_reader.stream_names(request.prefix, request.first_name, _NAME_COUNT + 1)
        if names is None:
            return None
        sizes = list(accumulate(map(len, map(str.encode, names))))
        count = min(bisect_left(sizes, self._notes_bytes) + 1, _NAME_COUNT)
        streams = tuple([(name, self._store_reader.last_version(name)) for name in names[:count]])
        if count < len(names):
            return StreamsPage(request.number, streams, 0, end, names[count])
        return StreamsPage(request.number, streams, end, end)

    def _search(self, prefix: bytes, start: int, stop: int) -> tuple[list[bytes], int]:
        """Return the next notes that may have a stream with this prefix, and the revision at which to continue."""
        candidates: list[bytes] = []
        for _ in range(_SEARCHED_PAGE_COUNT):
            page = self._store_reader.notes_from(start, self._notes_bytes)
            # A name is part of the encoded notes, so those without the prefix need no decoding.
            candidates += [notes for notes in page.notes if prefix in notes]
            start = page.end_revision
            # A slot without streams is slow to skip, because the store confirms that it has none.
            is_costly = _SEARCHED_PAGE_COUNT * (len(candidates) + page.plain_count) > len(page.notes)
            if is_costly or start >= stop:
                break
        return candidates, start
