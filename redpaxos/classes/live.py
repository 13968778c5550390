"""Keeps one field of the user's object in sync with its table, and detects the changes that a call made.

A table begins with its *head*. For a dict, list or set the head is the empty collection, and each entry or item
follows under its own key. Any other value is stored entirely in the head.

For a dict, only the entries that the method used are compared. Any other field is compared in full if the method
accessed it, because functions such as `heappop` mutate a list without being tracked. Only a value that no longer
matches its fingerprint is encoded.

A method may change a part of the state through an alias. An entry or a field that has an alias is therefore compared
after every call.

Another version of the class may have stored attributes in a record, such as a dataclass, that this version does not
declare. These attributes are *unknown*. The codecs keep them in `_unknown` by the record's id, and store them with the
record again (exact.py).

An entry, item or field that this version cannot load gets a placeholder (unreadable.py), and its bytes are kept.

A field's dict is a `TrackingDict`, whose methods record each key as used by the user's method. This module's own
accesses must not be recorded, so it calls the methods of `dict` directly.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain, compress, count, islice
from operator import is_not
from typing import Any

from msgspec.msgpack import decode, encode

from redpaxos.classes.changes import Edit, Table, edit_between
from redpaxos.classes.exact import ValueCodec, gains_marks
from redpaxos.classes.records import Unknown, remove_attribute, set_attribute
from redpaxos.classes.tracking import (
    Fingerprint,
    Places,
    has_alias,
    has_alias_of_vars,
    ignore,
    with_tracking,
)
from redpaxos.classes.unreadable import Unreadable, reason_of, reject_use
from redpaxos.classes.values import (
    WITHOUT_PARTS,
    is_mutable,
    is_record,
    is_same,
    own_attributes,
    pairs_of,
    parts_of,
    transient_attributes,
)
from redpaxos.machines.raised import Raised

_HEAD = b""
_ABSENT = object()
_INDISTINCT = "two of its keys or items cannot be told apart"
# A *place* is a key of the field's dict, a position in its list, or this sentinel, which denotes the whole field.
_WHOLE = object()
# A mutable object without an alias has one reference from its holder, one from `_mutable`, and three from its
# fingerprint. The outermost object of a place has one of those three from `_items`, `_used` or `value` instead.
_PART_REFERENCE_COUNT = 5
# A field's list or dict has no fingerprint. The user's object, `value` and `_mutable` refer to it.
_COLLECTION_REFERENCE_COUNT = 3


class Shared:
    """State shared by all fields of an object, because a method may move a value from one field to another."""

    def __init__(self) -> None:
        self.places = Places()
        self.unknown: Unknown = {}
        # The load error of each placeholder that the method has used.
        self.unreadable_uses: list[str] = []
        # Whether the method is a read. Private attributes that a read modifies are caches, and do not count as changes.
        self.is_read = False
        self.has_read_caches = False


class LiveField:
    """One field: its value in the user's object, and the table that stores it."""

    def __init__(self, name: str, codec: ValueCodec, shared: Shared) -> None:
        self.name = name
        self._codec = codec
        self._places = shared.places
        self._unknown = shared.unknown
        self._shared = shared
        # Why the whole field could not be loaded; empty if it could.
        self.problem = ""
        # Whether a row was ever unreadable.
        self._has_placeholders = False
        # By stored key: the fingerprint of each key of a dict, or item of a set, that may change in place.
        self._key_fingerprints: dict[bytes, Fingerprint] = {}
        # Whether another version has stored a key. If so, frozen keys are also watched, since they may replace it.
        self._has_mismatched_key = False
        # The dict keys that could not be loaded. Loading a key again would create a different placeholder.
        self._unreadable_keys: dict[bytes, object] = {}
        # Whether the value is a TrackingDict, and its factory if it replaces a defaultdict.
        self._is_dict = False
        self._default_factory: object = None
        self.table: Table = {}
        # The value that the table stores, unless a method has changed it since.
        self.value: Any = None
        # Whether the head is an empty collection, so that single entries or items can be edited.
        self._is_split = False
        # The key in the table for each key of a dict or item of a set.
        self._stored_keys: dict[object, bytes] = {}
        # The items of a list, as stored in the table.
        self._items: list[object] = []
        # The fingerprint and the mutable objects of each place. A dict entry has neither until it is used.
        self._fingerprints: dict[Any, Fingerprint] = {}
        self._mutable: dict[object, list[object]] = {}
        # The dict keys that this call has used, with their previous values, and the keys that it has removed.
        self._used: dict[object, object] = {}
        self._removed: set[object] = set()
        # The keys of a dict whose entries were compared or written since the last search for aliases.
        self._compared: list[object] = []
        # Whether a non-dict field has an alias; None if it was loaded or compared since the last search.
        self._has_alias: bool | None = None

    # ---- from the table to the value ---------------------------------------------------------------------------------

    def load(self, table: Table) -> None:
        """Build the value from this table. The field retains the table."""
        self.table = table
        self._key_fingerprints = {}
        self._unreadable_keys = {}
        try:
            self._load(table)
        except Exception as error:
            problem = f"field {self.name!r} cannot be loaded ({Raised.of(error)})"
            self._is_split = False
            self._adopt(Unreadable(problem, self._shared.unreadable_uses), first_position=0)
            self.problem = problem

    def why_unusable(self) -> str:
        """Return why the field is unusable, or an empty string if the field or at least one of its rows was loaded."""
        reason = self.problem
        for row in dict.values(self.value) if self._has_placeholders and self._is_dict else self._items:
            if type(row) is not Unreadable:
                return ""
            reason = reason or reason_of(row)
        return reason

    def _load_part(self, codec: ValueCodec, encoded: bytes, key: object = _ABSENT) -> object:
        """Decode a key, a value or an item. Return a placeholder if it cannot be loaded."""
        try:
            return codec.load(encoded, self._unknown)
        except Exception as error:
            self._has_placeholders = True
            place = "one item" if key is _ABSENT or type(key) is Unreadable else f"the key {key!r}"
            reason = f"field {self.name!r} cannot be loaded at {place} ({Raised.of(error)})"
            return Unreadable(reason, self._shared.unreadable_uses, codec, encoded)

    def _load_key(self, codec: ValueCodec, stored_key: bytes) -> object:
        """Return a key of the dict or an item of the set."""
        if codec.has_records:
            # A record may be equal to one that a method looks up, and a placeholder would hide that.
            return codec.load(stored_key, self._unknown)
        key = self._load_part(codec, stored_key)
        return self._unreadable_keys.setdefault(stored_key, key) if type(key) is Unreadable else key

    def _watch_key(self, key: object, stored_key: bytes) -> None:
        if type(key) in WITHOUT_PARTS:
            return
        parts = parts_of(key)
        self._has_mismatched_key |= any(id(part) in self._unknown for part in parts)
        if self._has_mismatched_key or any(is_mutable(part.__class__) for part in parts):
            self._key_fingerprints[stored_key] = Fingerprint(parts)

    def _load(self, table: Table) -> None:
        value = self._codec.load(table[_HEAD], self._unknown)
        self._is_split = _is_collection(value) and not value
        entries = dict(islice(table.items(), 1, None))
        self._stored_keys = {}
        if isinstance(value, dict):
            self._write_entries(value, entries)
        elif isinstance(value, frozendict):
            # An earlier version may have annotated the field as a dict.
            thawed = dict(value)
            self._write_entries(thawed, entries)
            value = frozendict(thawed)
        elif entries:
            # An item of a set is its own key. The annotation may have changed from one collection to another.
            load = self._load_key if isinstance(value, set | frozenset) else self._load_part
            items = [load(self._codec.items, item or key) for key, item in entries.items()]
            value = type(value)(items)
            # Only the entries of a list have values. If the table has the other collection's layout, individual items
            # cannot be edited, and the next change rewrites the whole field.
            was_list = all(entries.values())
            if was_list != isinstance(value, list):
                self._is_split = False
            if isinstance(value, set):
                self._stored_keys = dict(zip(items, entries, strict=True))
                _require_distinct(len(value), len(entries))
                for item, stored_key in self._stored_keys.items():
                    self._watch_key(item, stored_key)
        has_positions = self._is_split and isinstance(value, list)
        self._adopt(value, self._first_position() if has_positions else 0)

    def follow(self, edit: Edit) -> None:
        """Apply another node's edit to the table and the value."""
        keeps_head = not edit.is_replaced and _HEAD not in edit.written
        # Another version of the class may have changed the list to a set, whose entries have no values.
        is_list = self._is_split and type(self.value) is list and all(edit.written.values())
        if keeps_head and self._is_dict:
            self._follow_entries(edit)
        elif keeps_head and is_list:
            self._follow_items(edit)
        else:
            edit.apply_to(self.table)
            self._drop_unknown(self.value)
            self.load(self.table)

    def _follow_items(self, edit: Edit) -> None:
        """Apply an edit of the list, which removes items only at its two ends."""
        former_first = self._first_position()
        edit.apply_to(self.table)
        removed = set(map(decode, edit.removed))
        # An item keeps its position in the table when earlier items are removed. So the removed positions that are
        # contiguous with the previous first position are at the front, and the others are at the back.
        front_count = 0
        while former_first + front_count in removed:
            front_count += 1
        back_count = len(removed) - front_count
        self._replace_items(len(self._items) - back_count, back_count, [])
        self._replace_items(0, front_count, [])
        for position in removed:
            self._forget(position)
        first = self._first_position()
        for key, encoded in edit.written.items():
            position = decode(key, type=int)
            item = self._load_part(self._codec.items, encoded)
            # At the end of the list this appends.
            self._replace_items(position - first, 1, [item])
            self._remember(position, item)

    def _replace_items(self, index: int, item_count: int, items: list[object]) -> None:
        """Replace `item_count` items, starting at `index`."""
        replaced = slice(index, index + item_count)
        self._drop_unknown(self._items[replaced])
        self._items[replaced] = items
        self.value[replaced] = items

    def _follow_entries(self, edit: Edit) -> None:
        """Apply an edit of the dict, and decode only the entries that it writes."""
        edit.apply_to(self.table)
        for stored_key in edit.removed:
            key = self._load_key(self._codec.keys, stored_key)
            self._used.pop(key, None)
            self._drop_unknown(dict.pop(self.value, key))
            self._forget(key)
            del self._stored_keys[key]
            self._key_fingerprints.pop(stored_key, None)
        self._write_entries(self.value, edit.written)

    def _write_entries(self, mapping: dict[object, object], entries: Table) -> None:
        """Decode these entries into the dict, and drop the tracking data of the values that they replace."""
        write: Any = OrderedDict.__setitem__ if type(mapping) is OrderedDict else dict.__setitem__
        for stored_key, encoded in entries.items():
            key = self._load_key(self._codec.keys, stored_key)
            if key not in mapping:
                self._watch_key(key, stored_key)
            elif self._stored_keys.get(key) != stored_key:
                raise TypeError("two stored keys are equal in this version of the class")
            else:
                self._used.pop(key, None)
                self._drop_unknown(dict.get(mapping, key))
                self._forget(key)
            self._stored_keys[key] = stored_key
            write(mapping, key, self._load_part(self._codec.values, encoded, key))

    def _drop_unknown(self, value: object) -> None:
        """Forget the undeclared attributes that were kept for a value, because the value is leaving the state."""
        for part in parts_of(value) if self._unknown else ():
            self._unknown.pop(id(part), None)

    def _adopt(self, value: Any, first_position: int) -> None:
        """Adopt this value as the one that the table stores. A dict is replaced by a TrackingDict."""
        for place in list(self._mutable):
            self._forget(place)
        if self._is_dict:
            # The program may still hold the previous TrackingDict, which is no longer the field.
            self.value.on_use = ignore
            self.value.on_removal = ignore
        self._used = {}
        self._removed.clear()
        self._compared = []
        self._has_alias = None
        self._items = []
        self.value = value
        self.problem = ""
        self._is_dict = False
        if not self._is_split or type(value) is set:
            self._remember(_WHOLE, value)
        elif type(value) is list:
            self._items = list(value)
            self._count_collection([value])
            for position, item in enumerate(value, first_position):
                self._remember(position, item)
        else:
            self.value = with_tracking(value)
            self._is_dict = True
            self._default_factory = getattr(value, "default_factory", None)
            self.value.on_use = self._track_entry
            self.value.on_removal = self._removed.add
            # Count the replaced dict too, in case the method also stored it elsewhere.
            self._count_collection([value, self.value])

    def _count_collection(self, objects: list[object]) -> None:
        """Register the field's list or dict itself in `Places`. Its items and entries are registered separately."""
        self._forget(_WHOLE)
        self._mutable[_WHOLE] = self._places.add(self.name, objects)

    def _track_entry(self, key: object) -> None:
        """Record the state of a dict entry before the method uses it."""
        if key in self._used:
            return
        value = dict.get(self.value, key, _ABSENT)
        if type(value) is Unreadable:
            reject_use(value)
        self._used[key] = value
        if value is not _ABSENT and key not in self._fingerprints:
            self._remember(key, value)

    def _remember(self, place: object, value: object) -> list[object]:
        """Fingerprint the value of a field or entry, register its mutable objects in `Places`, and return its parts."""
        self._forget(place)
        parts = parts_of(value)
        if parts:
            self._fingerprints[place] = Fingerprint(parts)
            self._mutable[place] = self._places.add(self.name, parts)
        return parts

    def _forget(self, place: object) -> None:
        self._fingerprints.pop(place, None)
        self._places.remove(self._mutable.pop(place, []))

    def _is_unchanged(self, place: object, value: object, former: object) -> bool:
        return value is former and (type(value) in WITHOUT_PARTS or self._fingerprints[place].matches())

    # ---- from the value to the table ---------------------------------------------------------------------------------

    @property
    def is_compared_whole(self) -> bool:
        """Whether the value has parts, and all of them are compared whenever a method accesses the field."""
        return bool(self._fingerprints or self._items) and not self._is_dict

    def edit_for(self, value: Any, *, is_reached: bool) -> Edit | None:
        """Return the edit that makes the table match the field's value after a call, or None if it already does.

        `is_reached` means that the method may have accessed the field. The caller applies the edit. If the caller
        discards the edit, or if this method raises, the field must be reloaded.
        """
        if value is self.value and self._is_dict:
            has_new_factory = getattr(value, "default_factory", None) is not self._default_factory
            if has_new_factory or (self._key_fingerprints and self._altered_keys()):
                return self._edit_whole(value)
            return self._edit_entries() if self._used else None
        if value is self.value and not is_reached and self._has_alias is False:
            return None
        self._has_alias = None
        if self._is_split and type(value) is list and type(self.value) is list:
            return self._edit_items(value)
        if value is not self.value:
            return self._edit_whole(value)
        if self._is_unchanged(_WHOLE, value, self.value):
            return None
        # Dicts and lists were handled above, so a value that is split here is a set.
        return self._edit_set() if self._is_split else self._edit_whole(value)

    def _altered_keys(self) -> set[bytes]:
        return {key for key, fingerprint in self._key_fingerprints.items() if not fingerprint.matches()}

    def is_used(self, value: object, *, is_reached: bool) -> bool:
        """Return whether the method may have used or replaced the field, whose current value is `value`."""
        return is_reached or value is not self.value or self._is_dict or self._has_alias is not False

    def used_fingerprints(self) -> list[Fingerprint]:
        """Return the fingerprints of the values that the method may have used. edit_for() updates them."""
        places = [*self._used, *self._compared] if self._is_dict else self._fingerprints
        return [*filter(None, map(self._fingerprints.get, places)), *self._key_fingerprints.values()]

    def find_aliases(self) -> None:
        """Find the values that have an alias after a call, because they must be compared after the next call too."""
        if self._is_dict:
            self._track_aliased_entries()
        elif self._has_alias is None:
            is_list = self._is_split and type(self.value) is list
            has_list_alias = is_list and has_alias(self._mutable[_WHOLE], _COLLECTION_REFERENCE_COUNT)
            self._has_alias = has_list_alias or self._has_part_alias(chain.from_iterable(self._mutable.values()))

    def _track_aliased_entries(self) -> None:
        """Mark each compared entry that has an alias as used, so that it is compared after the next call."""
        if len(self._mutable[_WHOLE]) > 1:
            # The dict that the TrackingDict replaced would look like an alias of every entry.
            self._count_collection([self.value])
        if not self._compared:
            return
        # An alias of the dict may be a view, which exposes the values without tracking.
        has_dict_alias = has_alias(self._mutable[_WHOLE], _COLLECTION_REFERENCE_COUNT)
        while self._compared:
            key = self._compared.pop()
            self._track_entry(key)
            if not has_dict_alias and not self._has_part_alias(self._mutable.get(key, ())):
                del self._used[key]

    def _has_part_alias(self, mutable: Iterable[object]) -> bool:
        """Return whether any of these objects has a reference that neither the state nor this LiveField holds."""
        parts = list(mutable)
        if has_alias_of_vars(parts):
            return True
        # This list adds one reference. So does each list below, and a record's entry in `_unknown`.
        own_count = _PART_REFERENCE_COUNT + 1
        if not self._unknown:
            return has_alias(parts, own_count)
        with_unknown = [part for part in parts if id(part) in self._unknown]
        others = [part for part in parts if id(part) not in self._unknown]
        return has_alias(with_unknown, own_count + 2) or has_alias(others, own_count + 1)

    def _edit_entries(self) -> Edit | None:
        """Compare the entries of the dict that the method has used."""
        mapping = self.value
        used = self._used
        self._used = {}
        self._compared = list(used)
        removed: dict[bytes, None] = {}
        written = {}
        new_count = 0
        for key, former in used.items():
            # A key that was removed and set again has moved to the end of the dict. So it is removed from the table
            # too, and counts as new below.
            if key in self._removed and former is not _ABSENT:
                stored_key = self._stored_keys.pop(key)
                removed[stored_key] = None
                self._key_fingerprints.pop(stored_key, None)
                self._forget(key)
            if key not in mapping:
                continue
            value = dict.get(mapping, key)
            if key not in self._stored_keys:
                new_count += 1
            elif not self._is_unchanged(key, value, former):
                stored_key = self._stored_keys[key]
                encoded = self._dump(self._codec.values, value, self.table[stored_key], self._remember(key, value))
                if encoded != self.table[stored_key]:
                    written[stored_key] = encoded
        self._removed.clear()
        # The new keys are the last ones of the dict, in the order that the table needs.
        for key in reversed(list(islice(reversed(mapping), new_count))) if new_count else ():
            value = dict.get(mapping, key)
            stored_key = self._dump_key(self._codec.keys, key)
            if stored_key in written or (stored_key in self.table and stored_key not in removed):
                raise TypeError(_INDISTINCT)
            self._stored_keys[key] = stored_key
            written[stored_key] = self._codec.values.dump(value, self._unknown, self._remember(key, value))
        return Edit(self.name, list(removed), written) if removed or written else None

    def _edit_set(self) -> Edit | None:
        """Return the edit for the items added to or removed from the set, or None if there are none."""
        altered = self._altered_keys()
        # Items are compared by identity, because an equal item may have other attributes, or be 1.0 in place of 1.
        former = dict(zip(map(id, self._stored_keys), self._stored_keys.values(), strict=True))
        present = dict(zip(map(id, self.value), self.value, strict=True))
        changed = {number for number, key in former.items() if key in altered} if altered else set()
        lost = {number: former.pop(number) for number in (former.keys() - present.keys()) | changed}
        for key in lost.values():
            self._key_fingerprints.pop(key, None)
        new = present.keys() - former.keys()
        gained = {number: self._dump_key(self._codec.items, present[number], lost.get(number)) for number in new}
        former |= gained
        self._stored_keys = dict(zip(map(present.get, former), former.values(), strict=True))
        _require_distinct(len(set(self._stored_keys.values())), len(self.value))
        self._remember(_WHOLE, self.value)
        # Sorting gives the same edit in every process, whatever the order of the set.
        removed = sorted(set(lost.values()).difference(gained.values()))
        added = sorted(set(gained.values()).difference(lost.values()))
        return Edit(self.name, removed, dict.fromkeys(added, b"")) if removed or added else None

    def _dump_key(self, codec: ValueCodec, key: object, stored: bytes | None = None) -> bytes:
        stored_key = self._dump(codec, key, stored)
        self._watch_key(key, stored_key)
        return stored_key

    def _edit_items(self, items: list[object]) -> Edit | None:
        """Compare a list by position. The items of a queue keep their positions when the first ones are removed."""
        former = self._items
        former_first = self._first_position()
        former_end = former_first + len(former)
        # The items before the current first item were removed from the front. If that item is new, none were.
        dropped_count = next((index for index, item in enumerate(former) if item is items[0]), 0) if items else 0
        first = former_first + dropped_count
        end = first + len(items)
        removed = [*range(former_first, first), *range(end, former_end)]
        for position in removed:
            self._forget(position)
        # The positions that now hold a different object, and those whose object was mutated in place.
        replaced = compress(count(first), map(is_not, former[dropped_count:], items, strict=False))
        altered = [position for position, fingerprint in self._fingerprints.items() if not fingerprint.matches()]
        written = {}
        for position in sorted({*replaced, *altered, *range(former_end, end)}):
            item = items[position - first]
            stored = self.table.get(encode(position))
            encoded = self._dump(self._codec.items, item, stored, self._remember(position, item))
            if encoded != stored:
                written[encode(position)] = encoded
        self.value = items
        self._items = list(items)
        self._count_collection([items])
        return Edit(self.name, list(map(encode, removed)), written) if removed or written else None

    def _edit_whole(self, value: Any) -> Edit | None:
        """Encode the whole value, and return the difference from the table."""
        self._is_split = _is_collection(value)
        self._key_fingerprints = {}
        head = _emptied(value) if self._is_split else value
        table = {_HEAD: self._dump(self._codec, head, self.table.get(_HEAD))}
        if self._is_split:
            table |= self._entries_of(value)
            _require_distinct(len(table) - 1, len(value))
        self._adopt(value, first_position=0)
        if self._is_dict:
            # The method may have kept an alias of any entry of the new dict, so check them all.
            self._compared = [key for key, entry in pairs_of(value) if type(entry) is not Unreadable]
            for key, entry in pairs_of(value):
                self._remember(key, entry)
        return edit_between(self.name, self.table, table)

    def _entries_of(self, value: Any) -> Table:
        """Return the table of a dict, list or set, without its head."""
        if type(value) is set:
            self._stored_keys = {item: self._dump_key(self._codec.items, item) for item in value}
            return dict.fromkeys(sorted(self._stored_keys.values()), b"")
        if type(value) is list:
            codec = self._codec.items
            items = zip(map(encode, count()), value, strict=False)
        else:
            self._stored_keys = {key: self._dump_key(self._codec.keys, key) for key in value}
            codec = self._codec.values
            items = zip(self._stored_keys.values(), dict.values(value), strict=True)
        return {key: self._dump(codec, item, self.table.get(key)) for key, item in items}

    def _first_position(self) -> int:
        """Return the number in the key of a list's first item."""
        key = next(islice(self.table, 1, None), None)
        return 0 if key is None else decode(key, type=int)

    def _dump(self, codec: ValueCodec, value: Any, stored: bytes | None, parts: list[object] | None = None) -> bytes:
        """Return the value's encoding.

        Reuse the stored bytes if they decode to the same value, whichever version wrote them.
        """
        if self._shared.is_read and stored and is_record(value.__class__) and transient_attributes(value):
            _drop_transient_caches(value, codec.load(stored, {}))
        encoded = codec.dump(value, self._unknown, parts)
        if not stored or encoded == stored:
            return encoded
        is_read = self._shared.is_read
        # Within one version, only set order can give the same value two encodings.
        if not is_read and parts is not None and {set, frozenset}.isdisjoint(map(type, parts)):
            return encoded
        # The stored bytes may hold another kind of collection, and fail to load. They may also include the unknown
        # attributes of an equal item that was previously in this place.
        with suppress(Exception):
            unknown: Unknown = {}
            former = codec.load(stored, unknown)
            if is_read and is_same(value, former, with_private=False):
                self._shared.has_read_caches = True
                return stored
            # Marks alone are no reason to write a value again, since all rows together may not fit in one change.
            has_same_layout = len(encoded) == len(stored) or gains_marks(stored, encoded)
            if not unknown and has_same_layout and is_same(value, former):
                return stored
        return encoded


def _drop_transient_caches(record: object, loaded: object) -> None:
    """Revert the attributes in which a read has cached unstorable values. This avoids reloading the whole state."""
    for name in transient_attributes(record).keys() - transient_attributes(loaded).keys():
        remove_attribute(record, name)
        if name in own_attributes(loaded):
            set_attribute(record, name, getattr(loaded, name))


def _require_distinct(distinct_count: int, key_count: int) -> None:
    if distinct_count != key_count:
        raise TypeError(_INDISTINCT)


def _is_collection(value: object) -> bool:
    """Return whether a table stores each entry or item of this value separately."""
    return value.__class__ in (dict, defaultdict, list, set)


def _emptied(collection: Any) -> object:
    return defaultdict(collection.default_factory) if isinstance(collection, defaultdict) else collection.__class__()
