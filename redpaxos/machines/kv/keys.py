"""The sorted index of the store's keys. New keys are buffered, and then merged in as a batch.

New keys, such as numbers and dates, often arrive in order, and then a batch costs little more than a single key. The
buffer holds at most 1024 keys, so an ordered read never has to sort millions.

The sorted keys are stored in short lists, the *parts*, so that an insertion moves few keys. A *bound* separates two
adjacent parts.
"""

import sys
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator
from itertools import chain, filterfalse, islice

_UNSORTED_COUNT = 1024
_PART_COUNT = 1024
_LAST = chr(sys.maxunicode)
_INSERT_COUNT = 16
"""Up to this many keys are inserted into or removed from a part individually. For more, the part is rebuilt."""


class Runs:
    """Removed keys, as a sequence of sorted lists.

    The lists are not concatenated, because that takes 0.1 s for a million keys scattered in memory.
    """

    def __init__(self, lists: Iterable[list[str]] = (), longest: int = 0) -> None:
        # No list is empty.
        self.lists = [keys for keys in lists if keys]
        self.count = sum(map(len, self.lists))
        # An upper bound on the length of the keys.
        self.longest = longest

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(self.lists)

    def extend(self, later: Runs) -> None:
        """Add these keys at the end."""
        self.lists += later.lists
        self.count += later.count
        self.longest = max(self.longest, later.longest)

    def without(self, begin: int, end: int) -> list[str]:
        """Return all keys except those from index `begin` up to `end`, without iterating over the skipped ones."""
        kept: list[str] = []
        for keys in self.lists:
            kept += keys[:begin]
            kept += keys[end:]
            begin = max(0, begin - len(keys))
            end = max(0, end - len(keys))
        return kept


class SortedKeys:
    """A sorted set of keys. Callers must not add a key that is present or remove one that is absent."""

    def __init__(self, keys: Iterable[str] = ()) -> None:
        # Sorted keys, in parts of at most _PART_COUNT. A part is only empty if there is no other.
        self._parts: list[list[str]] = [[]]
        # The bound between two adjacent parts is greater than all keys of the first, and at most the first key of the
        # second.
        self._bounds: list[str] = []
        # The keys that were added last, in the order of arrival.
        self._unsorted = dict.fromkeys(keys)
        # The length of the longest key ever stored in the parts.
        self._longest = 0
        self._sort()

    def __len__(self) -> int:
        return sum(map(len, self._parts)) + len(self._unsorted)

    def __bool__(self) -> bool:
        return bool(self._parts[0] or self._unsorted)

    def __contains__(self, key: str) -> bool:
        part = self._parts[bisect_right(self._bounds, key)]
        index = bisect_left(part, key)
        return (index < len(part) and part[index] == key) or key in self._unsorted

    def add(self, key: str) -> None:
        """Add a key, which must not be present."""
        self._unsorted[key] = None
        if len(self._unsorted) >= _UNSORTED_COUNT:
            self._sort()

    def remove(self, key: str) -> None:
        """Remove a key, which must be present."""
        if key in self._unsorted:
            del self._unsorted[key]
            return
        index = bisect_right(self._bounds, key)
        part = self._parts[index]
        del part[bisect_left(part, key)]
        self._drop_if_empty(index)

    def remove_all(self, keys: list[str]) -> None:
        """Remove these keys, which must be present and sorted. Consecutive keys are removed in one step."""
        self._sort()
        begin = 0
        while begin < len(keys):
            index = bisect_right(self._bounds, keys[begin])
            part = self._parts[index]
            # keys[begin:end] are in this part. If they are adjacent there, one slice removes them all.
            end = bisect_right(keys, part[-1], begin)
            first = bisect_left(part, keys[begin])
            if part[first + end - begin - 1] == keys[end - 1]:
                del part[first : first + end - begin]
            elif end - begin <= _INSERT_COUNT:
                for key in keys[begin:end]:
                    del part[bisect_left(part, key)]
            else:
                part[:] = filterfalse(set(keys[begin:end]).__contains__, part)
            self._drop_if_empty(index)
            begin = end

    def remove_prefix(self, prefix: str) -> Runs:
        """Remove the keys that begin with `prefix`, and return them.

        Only the first and last affected parts are searched.
        """
        self._sort()
        end = _end_of(prefix)
        first = bisect_right(self._bounds, prefix)
        last = len(self._bounds) if end is None else bisect_left(self._bounds, end)
        removed = [_cut(self._parts[first], prefix, end)]
        # The parts in between contain only keys with the prefix, so they are removed whole.
        if first < last:
            removed += [*self._parts[first + 1 : last], _cut(self._parts[last], prefix, end)]
            # One bound stays between the first part and the last, which is now at `first + 1`.
            del self._parts[first + 1 : last], self._bounds[first : last - 1]
            self._drop_if_empty(first + 1)
        self._drop_if_empty(first)
        return Runs(removed, self._longest)

    def between(self, first: str, end: str | None, after: str | None = None) -> Iterator[str]:
        """Return the keys from `first` up to `end`, in order. If `end` is None, treat `first` as a prefix.

        Keys up to and including `after` are skipped.
        """
        self._sort()
        if after is None or after < first:
            start = first
            find = bisect_left
        else:
            start = after
            find = bisect_right
        index = bisect_right(self._bounds, start)
        part = self._parts[index]
        rest_of_part = islice(part, find(part, start), None)
        later_parts = islice(self._parts, index + 1, None)
        for key in chain(rest_of_part, chain.from_iterable(later_parts)):
            is_in_range = key.startswith(first) if end is None else key < end
            if not is_in_range:
                return
            yield key

    def backwards(self, first: str, end: str | None, after: str | None = None) -> Iterator[str]:
        """Return the same keys as between(), in reverse order. `after` is still a lower bound."""
        self._sort()
        end = _end_of(first) if end is None else end
        index = len(self._bounds) if end is None else bisect_left(self._bounds, end)
        part = self._parts[index]
        begin = part if end is None else part[: bisect_left(part, end)]
        for key in chain(reversed(begin), chain.from_iterable(map(reversed, reversed(self._parts[:index])))):
            is_left_out = after is not None and key <= after
            if key < first or is_left_out:
                return
            yield key

    def _drop_if_empty(self, index: int) -> None:
        """Remove the part at this index with one of its bounds, if the part is empty and not the only one."""
        if not self._parts[index] and self._bounds:
            del self._parts[index], self._bounds[max(0, index - 1)]

    def _sort(self) -> None:
        """Move the unsorted keys into the parts."""
        if not self._unsorted:
            return
        self._longest = max(self._longest, *map(len, self._unsorted))
        fresh = sorted(self._unsorted)
        self._unsorted = {}
        begin = 0
        count = len(fresh)
        while begin < count:
            index = bisect_right(self._bounds, fresh[begin])
            # The keys up to `end` belong in the same part. The last part takes all that are left. For another part, a
            # search for `end` is needed only if the second key belongs there too.
            end = count if index == len(self._bounds) else begin + 1
            if end < count and fresh[end] < self._bounds[index]:
                end = bisect_left(fresh, self._bounds[index], end)
            self._insert(index, fresh[begin:end])
            begin = end

    def _insert(self, index: int, keys: list[str]) -> None:
        """Insert these keys into a part, and split it if it gets too long."""
        part = self._parts[index]
        if len(keys) <= _INSERT_COUNT:
            for key in keys:
                insort(part, key)
        else:
            part += keys
            part.sort()
        if len(part) > _PART_COUNT:
            pieces = [part[begin : begin + _PART_COUNT // 2] for begin in range(0, len(part), _PART_COUNT // 2)]
            self._parts[index : index + 1] = pieces
            self._bounds[index:index] = [piece[0] for piece in pieces[1:]]


def _cut(part: list[str], first: str, end: str | None) -> list[str]:
    """Remove the keys from `first` up to `end` from a part, and return them."""
    span = slice(bisect_left(part, first), None if end is None else bisect_left(part, end))
    keys = part[span]
    del part[span]
    return keys


def _end_of(prefix: str) -> str | None:
    """Return the smallest string greater than all keys with this prefix, or None if there is none."""
    kept = prefix.rstrip(_LAST)
    return kept[:-1] + chr(ord(kept[-1]) + 1) if kept else None
