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
again (exact.py). For the keys of a dict the codecs get an empty dict instead, so none are kept there.

A field's dict is a `NotingDict`, whose methods note each key as used by the user's method. So this file reaches into it
with the methods of `dict` itself.
"""

from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain, compress, count, islice
from operator import is_not
from typing import Any

from msgspec.msgpack import decode, encode

from redpaxos.paxos.machines.changes import Edit, Table, edit_between
from redpaxos.paxos.machines.exact import SCALARS, Unknown, ValueCodec, is_same, pairs_of, parts_of
from redpaxos.paxos.machines.noting import Fingerprint, NotingDict, Places, has_alias, has_alias_of_vars, ignore, noting

_HEAD = b""
_ABSENT = object()
# A *place* is a key of the field's dict, a position in its list, or this, which stands for the whole field.
_WHOLE = object()
# A mutable object without an alias has one reference from its holder, one from `_mutable`, and three from its
# fingerprint. The outermost object of a place has one of those three from `_items`, `_used` or `value` instead.
_PART_REFERENCE_COUNT = 5
# A field's list or dict has no fingerprint. The user's object, `value` and `_mutable` refer to it.
_COLLECTION_REFERENCE_COUNT = 3


class LiveField:
    """One field: its value in the user's object, and the table that stores it."""

    def __init__(self, name: str, codec: ValueCodec, places: Places, unknown: Unknown) -> None:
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
        value = self._codec.load(table[_HEAD], self._unknown)
        self._is_split = _is_collection(value) and not value
        entries = dict(islice(table.items(), 1, None))
        self._stored_keys = {}
        if isinstance(value, dict):
            self._write_entries(value, entries)
        elif entries:
            # An item of a set is its own key. The annotation may have changed from one collection to another.
            items = [self._codec.items.load(item or key, self._unknown) for key, item in entries.items()]
            value = type(value)(items)
            # Only a list's entries have values. If the table has the layout of the other kind, single items cannot be
            # edited, and the next change writes the whole field.
            was_list = all(entries.values())
            if was_list != isinstance(value, list):
                self._is_split = False
            if isinstance(value, set):
                self._stored_keys = dict(zip(items, entries, strict=True))
        has_positions = self._is_split and isinstance(value, list)
        self._begin_with(value, self._first_position() if has_positions else 0)

    def follow(self, edit: Edit) -> None:
        """Apply another node's edit to the table and the value."""
        keeps_head = not edit.is_replaced and _HEAD not in edit.written
        # Another version of the class may have made a set of the list, whose entries have no values.
        is_list = self._is_split and type(self.value) is list and all(edit.written.values())
        if keeps_head and isinstance(self.value, NotingDict):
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
            item = self._codec.items.load(encoded, self._unknown)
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
            key = self._codec.keys.load(stored_key, {})
            self._used.pop(key, None)
            self._drop_unknown(dict.pop(self.value, key))
            self._forget(key)
            del self._stored_keys[key]
        self._write_entries(self.value, edit.written)

    def _write_entries(self, mapping: dict[object, object], entries: Table) -> None:
        """Decode these entries into the dict, and forget what was noted of the values that they replace."""
        for stored_key, encoded in entries.items():
            key = self._codec.keys.load(stored_key, {})
            if key in mapping:
                self._used.pop(key, None)
                self._drop_unknown(dict.get(mapping, key))
                self._forget(key)
            self._stored_keys[key] = stored_key
            dict.__setitem__(mapping, key, self._codec.values.load(encoded, self._unknown))

    def _drop_unknown(self, value: object) -> None:
        """Forget the unknown attributes of a value that leaves the state."""
        for part in parts_of(value) if self._unknown else ():
            self._unknown.pop(id(part), None)

    def _begin_with(self, value: Any, first_position: int) -> None:
        """Take this value as the one that the table stores. A dict gets a stand-in that notes the keys in use."""
        for place in list(self._mutable):
            self._forget(place)
        if isinstance(self.value, NotingDict):
            # The program may have kept the former stand-in, which is no longer the field.
            self.value.note = ignore
            self.value.note_removal = ignore
        self._used = {}
        self._removed.clear()
        self._compared = []
        self._has_alias = None
        self._items = []
        self.value = value
        if not self._is_split or type(value) is set:
            self._remember(_WHOLE, value)
        elif type(value) is list:
            self._items = list(value)
            self._count_collection([value])
            for position, item in enumerate(value, first_position):
                self._remember(position, item)
        else:
            self.value = noting(value)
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
        self._used[key] = value
        if value is not _ABSENT and key not in self._fingerprints:
            self._remember(key, value)

    def _remember(self, place: object, value: object) -> None:
        """Remember what is in a place now, and count its mutable objects."""
        self._forget(place)
        parts = parts_of(value)
        if parts:
            self._fingerprints[place] = Fingerprint(parts)
            self._mutable[place] = self._places.add(self.name, parts)

    def _forget(self, place: object) -> None:
        self._fingerprints.pop(place, None)
        self._places.remove(self._mutable.pop(place, []))

    def _is_unchanged(self, place: object, value: object, former: object) -> bool:
        return value is former and (type(value) in SCALARS or self._fingerprints[place].matches())

    # ---- from the value to the table ---------------------------------------------------------------------------------

    @property
    def is_compared_whole(self) -> bool:
        """Whether the value has parts that are all compared, if a method has reached the field."""
        return bool(self._fingerprints or self._items) and not isinstance(self.value, NotingDict)

    def edit_for(self, value: Any, *, is_reached: bool) -> Edit | None:
        """Return how the table has to change for the field's value after a call; None if it has that value.

        `is_reached` if the method may have got the field from the object. The caller applies the edit. If it does not,
        or if this raises, the field has to be loaded again.
        """
        if value is self.value and isinstance(value, NotingDict):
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

    def find_aliases(self) -> None:
        """After a call, note which of the places that it has compared must be compared after the next call too."""
        if isinstance(self.value, NotingDict):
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
        removed = []
        written = {}
        new_count = 0
        for key, former in used.items():
            # A key that was removed and set again has moved to the end of the dict. So it is removed from the table
            # too, and counts as new below.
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
        # Sorting gives the same edit in every process, whatever the order of the set.
        removed = sorted(self._stored_keys.pop(item) for item in self._stored_keys.keys() - self.value)
        added = {item: self._codec.items.dump(item, {}) for item in self.value - self._stored_keys.keys()}
        self._stored_keys |= added
        self._remember(_WHOLE, self.value)
        return Edit(self.name, removed, dict.fromkeys(sorted(added.values()), b"")) if removed or added else None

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
            encoded = self._dump(self._codec.items, item, stored)
            self._remember(position, item)
            if encoded != stored:
                written[encode(position)] = encoded
        self.value = items
        self._items = list(items)
        self._count_collection([items])
        return Edit(self.name, list(map(encode, removed)), written) if removed or written else None

    def _edit_whole(self, value: Any) -> Edit | None:
        """Encode the whole value, and return what differs from the table."""
        self._is_split = _is_collection(value)
        self._inherit_unknown(value, self.value)
        head = _emptied(value) if self._is_split else value
        table = {_HEAD: self._dump(self._codec, head, self.table.get(_HEAD))}
        if self._is_split:
            table |= self._entries_of(value)
        self._begin_with(value, first_position=0)
        if isinstance(self.value, NotingDict):
            # The method may have kept an alias of any entry of the new dict, so all are searched for one.
            self._compared = list(value)
            for key, entry in pairs_of(value):
                self._remember(key, entry)
        return edit_between(self.name, self.table, table)

    def _entries_of(self, value: Any) -> Table:
        """Return the table of a dict, list or set, without its head."""
        if type(value) is set:
            self._stored_keys = {item: self._codec.items.dump(item, {}) for item in value}
            return dict.fromkeys(sorted(self._stored_keys.values()), b"")
        if type(value) is list:
            codec = self._codec.items
            items = zip(map(encode, count()), value, strict=False)
        else:
            self._stored_keys = {key: self._codec.keys.dump(key, {}) for key in value}
            codec = self._codec.values
            items = zip(self._stored_keys.values(), dict.values(value), strict=True)
        return {key: self._dump(codec, item, self.table.get(key)) for key, item in items}

    def _first_position(self) -> int:
        """Return the number in the key of a list's first item."""
        key = next(islice(self.table, 1, None), None)
        return 0 if key is None else decode(key, type=int)

    def _dump(self, codec: ValueCodec, value: object, stored: bytes | None) -> bytes:
        """Return the value's encoding. It is the stored one if that has the same value, whoever wrote it."""
        encoded = codec.dump(value, self._unknown)
        if not stored or encoded == stored:
            return encoded
        # The stored bytes may be of another kind of collection, and fail to load. They may also have the unknown
        # attributes of an equal item that was in this place before, so those have to match too.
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
