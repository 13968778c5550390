"""Keeps one field of the user's object in step with its table, and finds what a call has changed in it.

A table begins with its *head*. For a dict, list or set the head is the empty collection, and each entry or item
follows under a key of its own. Any other value is whole in the head.

Of a dict, only the entries that the method has used are compared. Other fields are compared whole. A *fingerprint*
tells quickly that a value is unchanged; only a value with another fingerprint is encoded.
"""

import pickle
from collections import Counter, defaultdict
from contextlib import suppress
from itertools import count, islice
from typing import Any

from msgspec.msgpack import decode, encode

from redpaxos.paxos.machines.changes import Edit, Table, edit_between
from redpaxos.paxos.machines.exact import SCALARS, Codec, Unknown, is_same, pairs_of, parts_of
from redpaxos.paxos.machines.noting import NotingDict, ignore, noting

_HEAD = b""
_ABSENT = object()
# Stands for the field itself where other places are the keys of its dict.
_WHOLE = object()


class Places:
    """Counts in how many places of the state each mutable object is. Bytes cannot bring one back in two places."""

    def __init__(self) -> None:
        self._counts = Counter[int]()
        # The objects that were counted twice since the last check, each with the field that got it last.
        self._suspects: dict[int, str] = {}

    def add(self, field: str, parts: list[object]) -> list[object]:
        """Count the mutable ones of these objects, and return them. The caller keeps them until it removes them."""
        mutable = [part for part in parts if type(part).__hash__ in (None, object.__hash__)]
        for part in mutable:
            self._counts[id(part)] += 1
            if self._counts[id(part)] > 1:
                self._suspects[id(part)] = field
        return mutable

    def remove(self, mutable: list[object]) -> None:
        """Stop counting what add() has returned."""
        for part in mutable:
            self._counts[id(part)] -= 1
            if not self._counts[id(part)]:
                self._counts.pop(id(part))

    def field_that_shares(self) -> str:
        """Return a field that has got an object which is also in another place; empty if there is none."""
        suspects = self._suspects
        self._suspects = {}
        return next((field for number, field in suspects.items() if self._counts[number] > 1), "")


class LiveField:
    """One field: its value in the user's object, and the table that stores it."""

    def __init__(self, name: str, codec: Codec, places: Places, unknown: Unknown) -> None:
        self.name = name
        self._codec = codec
        self._places = places
        self._unknown = unknown
        self.table: Table = {}
        # The value that the table stores, unless a method has changed it since.
        self.value: Any = None
        # Whether the head is an empty collection, so that single entries or items can be edited.
        self._is_split = False
        # The key in the table for each key of a dict or item of a set.
        self._stored_keys: dict[object, bytes] = {}
        # The items of a list, as the table has them.
        self._items: list[object] = []
        # By place: the fingerprint of what is there, and its mutable objects. A dict's entry has none until it is used.
        self._fingerprints: dict[object, object] = {}
        self._mutable: dict[object, list[object]] = {}
        # The keys of a dict that this call has used, each with its value before; and the keys that it has removed.
        self._used: dict[object, object] = {}
        self._removed: set[object] = set()

    # ---- from the table to the value ---------------------------------------------------------------------------------

    def load(self, table: Table) -> None:
        """Make the value of this table, which the field keeps."""
        self.table = table
        value = self._codec.load(table[_HEAD], self._unknown)
        self._is_split = _is_collection(value) and not value
        entries = list(islice(table.items(), 1, None))
        keys = [key for key, _ in entries]
        self._stored_keys = {}
        if entries and isinstance(value, dict):
            self._write_entries(value, dict(entries))
        elif entries:
            # An item of a set is its own key. The annotation may have changed from one collection to another.
            items = [self._codec.items.load(item or key, self._unknown) for key, item in entries]
            value = type(value)(items)
            self._stored_keys = dict(zip(items, keys, strict=True)) if isinstance(value, set) else {}
        self._begin_with(value)

    def follow(self, edit: Edit) -> None:
        """Apply another node's edit to the table and the value."""
        edit.apply_to(self.table)
        if edit.is_replaced or _HEAD in edit.written or not isinstance(self.value, NotingDict):
            self._drop_unknown(self.value)
            self.load(self.table)
            return
        for stored_key in edit.removed:
            key = self._codec.keys.load(stored_key, {})
            self._drop_unknown(dict.pop(self.value, key))
            self._forget(key)
            del self._stored_keys[key]
        self._write_entries(self.value, edit.written)

    def _write_entries(self, mapping: dict[object, object], entries: Table) -> None:
        for stored_key, encoded in entries.items():
            key = self._codec.keys.load(stored_key, {})
            if key in mapping:
                self._drop_unknown(dict.get(mapping, key))
                self._forget(key)
            self._stored_keys[key] = stored_key
            dict.__setitem__(mapping, key, self._codec.values.load(encoded, self._unknown))

    def _drop_unknown(self, value: object) -> None:
        """Forget the unknown attributes of a value that leaves the state."""
        for part in parts_of(value) if self._unknown else ():
            self._unknown.pop(id(part), None)

    def _begin_with(self, value: Any) -> None:
        """Take this value as the one that the table stores. A dict gets a stand-in that notes the keys in use."""
        for place in list(self._mutable):
            self._forget(place)
        if isinstance(self.value, NotingDict):
            self.value.note = ignore
            self.value.note_removal = ignore
        self._used = {}
        self._removed.clear()
        self._items = list(value) if type(value) is list else []
        self.value = value
        if self._is_split and isinstance(value, dict):
            self.value = noting(value)
            self.value.note = self._note
            self.value.note_removal = self._removed.add
            self._mutable[_WHOLE] = self._places.add(self.name, [value, self.value])
        else:
            self._remember(_WHOLE, value)

    def _note(self, key: object) -> None:
        """Remember an entry of the dict as it is before the method uses it."""
        if key in self._used:
            return
        value = dict.get(self.value, key, _ABSENT)
        self._used[key] = value
        if value is not _ABSENT and key not in self._fingerprints:
            self._remember(key, value)

    def _remember(self, place: object, value: object) -> None:
        self._forget(place)
        if type(value) not in SCALARS:
            self._fingerprints[place] = self._fingerprint(value)
            self._mutable[place] = self._places.add(self.name, parts_of(value))

    def _forget(self, place: object) -> None:
        self._fingerprints.pop(place, None)
        self._places.remove(self._mutable.pop(place, []))

    def _fingerprint(self, value: object) -> object:
        """Return something that is equal to an earlier fingerprint only if the value has not changed."""
        try:
            return pickle.dumps(value)
        except Exception:
            # Pickle does not know classes that a function defines. A new object differs from every fingerprint.
            return object()

    def _is_unchanged(self, place: object, value: object, former: object) -> bool:
        if value is not former:
            return False
        return type(value) in SCALARS or self._fingerprint(value) == self._fingerprints[place]

    # ---- from the value to the table ---------------------------------------------------------------------------------

    def edit_for(self, value: Any) -> Edit | None:
        """Return how the table has to change for the field's value after a call; None if it has that value.

        The caller applies the edit. If it does not, or if this raises, the field has to be loaded again.
        """
        if value is self.value and isinstance(value, NotingDict):
            return self._edit_entries() if self._used else None
        if self._is_unchanged(_WHOLE, value, self.value):
            return None
        if value is self.value and self._is_split:
            edit = self._edit_set() if type(value) is set else self._edit_appended()
            if edit is not None:
                return edit
        return self._edit_whole(value)

    def _edit_entries(self) -> Edit | None:
        """Compare the entries of the dict that the method has used."""
        mapping = self.value
        used = self._used
        self._used = {}
        removed = []
        written = {}
        new_count = 0
        for key, former in used.items():
            if key in self._removed and former is not _ABSENT:
                removed.append(self._stored_keys.pop(key))
                self._forget(key)
            if key not in mapping:
                continue
            value = dict.get(mapping, key)
            if key not in self._stored_keys:
                new_count += 1
            elif not self._is_unchanged(key, value, former):
                stored_key = self._stored_keys[key]
                self._inherit_unknown(value, former)
                encoded = self._dump(self._codec.values, value, self.table[stored_key])
                self._remember(key, value)
                if encoded != self.table[stored_key]:
                    written[stored_key] = encoded
        self._removed.clear()
        # The new keys are the last ones of the dict, in the order that the table needs.
        for key in reversed(list(islice(reversed(mapping), new_count))):
            value = dict.get(mapping, key)
            self._stored_keys[key] = self._codec.keys.dump(key, {})
            written[self._stored_keys[key]] = self._codec.values.dump(value, self._unknown)
            self._remember(key, value)
        return Edit(self.name, removed, written) if removed or written else None

    def _edit_set(self) -> Edit | None:
        """Return the items that the set has lost and gained; None if there are none."""
        removed = sorted(self._stored_keys.pop(item) for item in self._stored_keys.keys() - self.value)
        added = {item: self._codec.items.dump(item, {}) for item in self.value - self._stored_keys.keys()}
        self._stored_keys |= added
        self._fingerprints[_WHOLE] = self._fingerprint(self.value)
        return Edit(self.name, removed, dict.fromkeys(sorted(added.values()), b"")) if removed or added else None

    def _edit_appended(self) -> Edit | None:
        """Return the new items at the end of the list; None unless they are its only change."""
        appended = self.value[len(self._items) :]
        first = self._first_position()
        if not appended or first is None:
            return None
        if self._fingerprint(self.value[: len(self._items)]) != self._fingerprints[_WHOLE]:
            return None
        positions = enumerate(appended, first + len(self._items))
        written = {encode(position): self._codec.items.dump(item, self._unknown) for position, item in positions}
        self._items = list(self.value)
        self._fingerprints[_WHOLE] = self._fingerprint(self.value)
        self._mutable[_WHOLE] += self._places.add(self.name, parts_of(appended)[1:])
        return Edit(self.name, [], written)

    def _edit_whole(self, value: Any) -> Edit | None:
        """Encode the whole value, and return what differs from the table."""
        self._is_split = _is_collection(value)
        self._inherit_unknown(value, self.value)
        head = _emptied(value) if self._is_split else value
        table = {_HEAD: self._dump(self._codec, head, self.table.get(_HEAD))}
        if self._is_split:
            table |= self._entries_of(value)
        self._begin_with(value)
        if isinstance(self.value, NotingDict):
            for key, entry in pairs_of(value):
                self._mutable[key] = self._places.add(self.name, parts_of(entry))
        return edit_between(self.name, self.table, table)

    def _entries_of(self, value: Any) -> Table:
        """Return the table of a dict, list or set, without its head."""
        if type(value) is set:
            self._stored_keys = {item: self._codec.items.dump(item, {}) for item in value}
            return dict.fromkeys(sorted(self._stored_keys.values()), b"")
        if type(value) is list:
            # The items of a queue keep their keys when the first ones leave.
            dropped_count = next((index for index, item in enumerate(self._items) if value and item is value[0]), 0)
            keys = map(encode, count((self._first_position() or 0) + dropped_count))
            codec = self._codec.items
            items = zip(keys, value, strict=False)
        else:
            self._stored_keys = {key: self._codec.keys.dump(key, {}) for key in value}
            codec = self._codec.values
            items = zip(self._stored_keys.values(), dict.values(value), strict=True)
        return {key: self._dump(codec, item, self.table.get(key)) for key, item in items}

    def _first_position(self) -> int | None:
        """Return the number in the key of a list's first item; None if the table was written for a set or a dict."""
        first = next(islice(self.table.items(), 1, None), None)
        if first is None:
            return 0
        key, item = first
        return int(decode(key)) if item and self._items else None

    def _dump(self, codec: Codec, value: object, stored: bytes | None) -> bytes:
        """Return the value's encoding. It is the stored one if that has the same value, whoever wrote it."""
        encoded = codec.dump(value, self._unknown)
        if not stored or encoded == stored:
            return encoded
        # The stored bytes may be of another kind of collection. An item with unknown attributes may have moved.
        with suppress(Exception):
            unknown: Unknown = {}
            former = codec.load(stored, unknown)
            if is_same(value, former) and (not unknown or codec.dump(former, unknown) == encoded):
                return stored
        return encoded

    def _inherit_unknown(self, value: object, former: object) -> None:
        """Give a record the unknown attributes of the record that it replaces, as after `dataclasses.replace`."""
        if id(former) in self._unknown and type(value) is type(former):
            _, attributes = self._unknown[id(former)]
            self._unknown.setdefault(id(value), (value, attributes))


def _is_collection(value: object) -> bool:
    """Return whether a table stores this value by entry or item."""
    return value.__class__ in (dict, defaultdict, list, set)


def _emptied(collection: Any) -> object:
    return defaultdict(collection.default_factory) if isinstance(collection, defaultdict) else collection.__class__()
