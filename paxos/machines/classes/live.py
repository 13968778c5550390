"""Keeps one field of the user's object in step with its table, and finds what a call has changed in it.

A table begins with its *head*. For a dict, list or set the head is the empty collection, and each entry or item
follows under a key of its own. Any other value is whole in the head.

Of a dict, only the entries that the method has used are compared. Any other field is compared if the method has reached
it, and then whole, because functions such as `heappop` reach into a list unnoticed. Only a value that no longer matches
its fingerprint is encoded.

A method may change a part of the state through an alias, so an entry or a field is compared after every call while it
has one.

*Unknown* attributes are those that another version of the class has stored in a record, such as a dataclass, and that
this version does not declare. The codecs keep them in `_unknown` by the record's id, and store them with the record
again (exact.py).

An entry, item or field that this version cannot load gets a placeholder (unreadable.py), and its bytes are kept.

A field's dict is a `NotingDict`, whose methods note each key as used by the user's method. So this file reaches into it
with the methods of `dict` itself.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain, compress, count, islice
from operator import is_not
from typing import Any

from msgspec.msgpack import decode, encode

from redpaxos.paxos.machines.classes.changes import Edit, Table, edit_between
from redpaxos.paxos.machines.classes.exact import ValueCodec
from redpaxos.paxos.machines.classes.noting import Fingerprint, Places, has_alias, has_alias_of_vars, ignore, noting
from redpaxos.paxos.machines.classes.records import Unknown, remove_attribute, set_attribute
from redpaxos.paxos.machines.classes.unreadable import Unreadable, reason_of, reject_use
from redpaxos.paxos.machines.classes.values import (
    WITHOUT_PARTS,
    is_mutable,
    is_record,
    is_same,
    own_attributes,
    pairs_of,
    parts_of,
    transient_attributes,
)
from redpaxos.paxos.machines.raised import Raised

_HEAD = b""
_ABSENT = object()
_INDISTINCT = "two of its keys or items cannot be told apart"
# A *place* is a key of the field's dict, a position in its list, or this, which stands for the whole field.
_WHOLE = object()
# A mutable object without an alias has one reference from its holder, one from `_mutable`, and three from its
# fingerprint. The outermost object of a place has one of those three from `_items`, `_used` or `value` instead.
_PART_REFERENCE_COUNT = 5
# A field's list or dict has no fingerprint. The user's object, `value` and `_mutable` refer to it.
_COLLECTION_REFERENCE_COUNT = 3


class Shared:
    """What the fields of one object have in common, because a method may move a value from one to another."""

    def __init__(self) -> None:
        self.places = Places()
        self.unknown: Unknown = {}
        # Why each placeholder that the method has used could not be loaded.
        self.unreadable_uses: list[str] = []
        # Whether the method is a read. The private attributes that a read changes are caches, and no change.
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
        # Whether another version has stored a key. Then frozen keys are watched too, since one may replace that key.
        self._has_mismatched_key = False
        # The keys of a dict that could not be loaded. Loading one again would give another placeholder.
        self._unreadable_keys: dict[bytes, object] = {}
        # Whether the value is a NotingDict, and its factory if it stands in for a defaultdict.
        self._is_dict = False
        self._default_factory: object = None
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
        self._fingerprints: dict[Any, Fingerprint] = {}
        self._mutable: dict[object, list[object]] = {}
        # The keys of a dict that this call has used, each with its value before; and the keys that it has removed.
        self._used: dict[object, object] = {}
        self._removed: set[object] = set()
        # The keys of a dict whose entries were compared or written since the last search for aliases.
        self._compared: list[object] = []
        # Whether a field that is no dict has an alias; None if it was loaded or compared since the last search.
        self._has_alias: bool | None = None

    # ---- from the table to the value ---------------------------------------------------------------------------------

    def load(self, table: Table) -> None:
        """Make the value of this table, which the field keeps."""
        self.table = table
        self._key_fingerprints = {}
        self._unreadable_keys = {}
        try:
            self._load(table)
        except Exception as error:
            problem = f"field {self.name!r} cannot be loaded ({Raised.of(error)})"
            self._is_split = False
            self._begin_with(Unreadable(problem, self._shared.unreadable_uses), first_position=0)
            self.problem = problem

    def why_unusable(self) -> str:
        """Return why the field, or every one of its rows, cannot be loaded; empty if anything can."""
        reason = self.problem
        for row in dict.values(self.value) if self._has_placeholders and self._is_dict else self._items:
            if type(row) is not Unreadable:
                return ""
            reason = reason or reason_of(row)
        return reason

    def _load_part(self, codec: ValueCodec, encoded: bytes, key: object = _ABSENT) -> object:
        """Return a key, an item or the entry of a key, or a placeholder if it cannot be loaded."""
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
        elif entries:
            # An item of a set is its own key. The annotation may have changed from one collection to another.
            load = self._load_key if isinstance(value, set | frozenset) else self._load_part
            items = [load(self._codec.items, item or key) for key, item in entries.items()]
            value = type(value)(items)
            # Only a list's entries have values. If the table has the layout of the other kind, single items cannot be
            # edited, and the next change writes the whole field.
            was_list = all(entries.values())
            if was_list != isinstance(value, list):
                self._is_split = False
            if isinstance(value, set):
                self._stored_keys = dict(zip(items, entries, strict=True))
                _require_distinct(len(value), len(entries))
                for item, stored_key in self._stored_keys.items():
                    self._watch_key(item, stored_key)
        has_positions = self._is_split and isinstance(value, list)
        self._begin_with(value, self._first_position() if has_positions else 0)

    def follow(self, edit: Edit) -> None:
        """Apply another node's edit to the table and the value."""
        keeps_head = not edit.is_replaced and _HEAD not in edit.written
        # Another version of the class may have made a set of the list, whose entries have no values.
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
        # An item keeps its position in the table when those before it leave. So the removed positions that follow on
        # from the former first one are the front, and the others are the back.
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
        """Put these items in the place of so many, from this index on."""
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
        """Decode these entries into the dict, and forget what was noted of the values that they replace."""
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
        """Forget the unknown attributes of a value that leaves the state."""
        for part in parts_of(value) if self._unknown else ():
            self._unknown.pop(id(part), None)

    def _begin_with(self, value: Any, first_position: int) -> None:
        """Take this value as the one that the table stores. A dict gets a stand-in that notes the keys in use."""
        for place in list(self._mutable):
            self._forget(place)
        if self._is_dict:
            # The program may have kept the former stand-in, which is no longer the field.
            self.value.note = ignore
            self.value.note_removal = ignore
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
            self.value = noting(value)
            self._is_dict = True
            self._default_factory = getattr(value, "default_factory", None)
            self.value.note = self._note
            self.value.note_removal = self._removed.add
            # The replaced dict counts too, in case the method has also put it in another place.
            self._count_collection([value, self.value])

    def _count_collection(self, objects: list[object]) -> None:
        """Count the field's list or dict itself, whose items and entries are places of their own."""
        self._forget(_WHOLE)
        self._mutable[_WHOLE] = self._places.add(self.name, objects)

    def _note(self, key: object) -> None:
        """Remember an entry of the dict as it is before the method uses it."""
        if key in self._used:
            return
        value = dict.get(self.value, key, _ABSENT)
        if type(value) is Unreadable:
            reject_use(value)
        self._used[key] = value
        if value is not _ABSENT and key not in self._fingerprints:
            self._remember(key, value)

    def _remember(self, place: object, value: object) -> list[object]:
        """Remember what is in a place now, count its mutable objects, and return its parts."""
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
        """Whether the value has parts that are all compared, if a method has reached the field."""
        return bool(self._fingerprints or self._items) and not self._is_dict

    def edit_for(self, value: Any, *, is_reached: bool) -> Edit | None:
        """Return how the table has to change for the field's value after a call; None if it has that value.

        `is_reached` if the method may have got the field from the object. The caller applies the edit. If it does not,
        or if this raises, the field has to be loaded again.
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
        """Return whether the method may have used or replaced the field, which now has this value."""
        return is_reached or value is not self.value or self._is_dict or self._has_alias is not False

    def used_fingerprints(self) -> list[Fingerprint]:
        """Return the fingerprints of the places that the method may have used: old ones until edit_for(), then new."""
        places = [*self._used, *self._compared] if self._is_dict else self._fingerprints
        return [*filter(None, map(self._fingerprints.get, places)), *self._key_fingerprints.values()]

    def find_aliases(self) -> None:
        """After a call, note which of the places that it has compared must be compared after the next call too."""
        if self._is_dict:
            self._note_entries_with_alias()
        elif self._has_alias is None:
            is_list = self._is_split and type(self.value) is list
            has_list_alias = is_list and has_alias(self._mutable[_WHOLE], _COLLECTION_REFERENCE_COUNT)
            self._has_alias = has_list_alias or self._has_part_alias(chain.from_iterable(self._mutable.values()))

    def _note_entries_with_alias(self) -> None:
        """Count each compared entry that has an alias as used already, so that it is compared after the next call."""
        if len(self._mutable[_WHOLE]) > 1:
            # The dict that the stand-in has replaced would look like an alias of each entry.
            self._count_collection([self.value])
        if not self._compared:
            return
        # An alias of the dict may be a view, which hands out the values unnoticed.
        has_dict_alias = has_alias(self._mutable[_WHOLE], _COLLECTION_REFERENCE_COUNT)
        while self._compared:
            key = self._compared.pop()
            self._note(key)
            if not has_dict_alias and not self._has_part_alias(self._mutable.get(key, ())):
                del self._used[key]

    def _has_part_alias(self, mutable: Iterable[object]) -> bool:
        """Return whether one of these objects has more references than the state and this field's notes hold."""
        parts = list(mutable)
        if has_alias_of_vars(parts):
            return True
        # This list is one more reference. So is each list below, and the note of a record's unknown attributes.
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
        """Return the items that the set has lost and gained; None if there are none."""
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
        """Compare a list by position. The items of a queue keep their positions when the first ones leave."""
        former = self._items
        former_first = self._first_position()
        former_end = former_first + len(former)
        # So many items have left the front: those before the one that is first now. If that one is new, none have.
        dropped_count = next((index for index, item in enumerate(former) if item is items[0]), 0) if items else 0
        first = former_first + dropped_count
        end = first + len(items)
        removed = [*range(former_first, first), *range(end, former_end)]
        for position in removed:
            self._forget(position)
        # The positions that hold another object now, and those whose object was changed in place.
        replaced = compress(count(first), map(is_not, former[dropped_count:], items))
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
        """Encode the whole value, and return what differs from the table."""
        self._is_split = _is_collection(value)
        self._key_fingerprints = {}
        head = _emptied(value) if self._is_split else value
        table = {_HEAD: self._dump(self._codec, head, self.table.get(_HEAD))}
        if self._is_split:
            table |= self._entries_of(value)
            _require_distinct(len(table) - 1, len(value))
        self._begin_with(value, first_position=0)
        if self._is_dict:
            # The method may have kept an alias of any entry of the new dict, so all are searched for one.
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
        """Return the value's encoding. It is the stored one if that has the same value, whoever wrote it."""
        if self._shared.is_read and stored and is_record(value.__class__) and transient_attributes(value):
            _drop_transient_caches(value, codec.load(stored, {}))
        encoded = codec.dump(value, self._unknown, parts)
        if not stored or encoded == stored:
            return encoded
        is_read = self._shared.is_read
        # Only the order of a set makes one version encode the same value in two ways.
        if not is_read and parts is not None and {set, frozenset}.isdisjoint(map(type, parts)):
            return encoded
        # The stored bytes may be of another kind of collection, and fail to load. They may also have the unknown
        # attributes of an equal item that was in this place before.
        with suppress(Exception):
            unknown: Unknown = {}
            former = codec.load(stored, unknown)
            if is_read and is_same(value, former, with_private=False):
                self._shared.has_read_caches = True
                return stored
            if not unknown and len(encoded) == len(stored) and is_same(value, former):
                return stored
        return encoded


def _drop_transient_caches(record: object, loaded: object) -> None:
    """Set back the attributes in which a read has cached what cannot be stored, which saves loading the whole state."""
    for name in transient_attributes(record).keys() - transient_attributes(loaded).keys():
        remove_attribute(record, name)
        if name in own_attributes(loaded):
            set_attribute(record, name, getattr(loaded, name))


def _require_distinct(distinct_count: int, key_count: int) -> None:
    if distinct_count != key_count:
        raise TypeError(_INDISTINCT)


def _is_collection(value: object) -> bool:
    """Return whether a table stores this value by entry or item."""
    return value.__class__ in (dict, defaultdict, list, set)


def _emptied(collection: Any) -> object:
    return defaultdict(collection.default_factory) if isinstance(collection, defaultdict) else collection.__class__()
