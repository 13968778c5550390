"""Decode the keys of consumers, apart from those of their streams (consumers.py)."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

import msgspec

from redpaxos.machines.kv.consumers import CLAIMS, EDITS, PROGRESS, RECORD, Record, Shard
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.machines.kv.old_consumers import OLD_PROGRESS, OLD_RECORD, OldProgress, OldRecord, converted
from redpaxos.protocol.messages.keys import DECODING_ERRORS, Item

_decode_record = msgspec.msgpack.Decoder(Record).decode
_decode_progress = msgspec.msgpack.Decoder(dict[int, Shard]).decode
decode_edit = msgspec.msgpack.Decoder(list[str] | None).decode
_decode_old_record = msgspec.msgpack.Decoder(OldRecord).decode
_decode_old_progress = msgspec.msgpack.Decoder(OldProgress).decode


class StoredConsumer(NamedTuple):
    """What a consumer's keys hold."""

    name: str
    record: Record  # With all progress applied.
    revision: int  # That of the record's key.
    workers: dict[int, str]  # The holder of each claim, by token, oldest first.
    progress: dict[int, int]  # The revision of each progress key, by token.
    edit_count: int = 0  # The version of EDITS.
    last_edit: list[str] | None = None  # Its value.
    edit_revision: int = 0  # Its revision.
    is_old: bool = False  # Whether `record` is converted from the form before release 15.

    @property
    def blocked_count(self) -> int:
        """How many of the present workers a limit on parked streams has stopped."""
        return sum(marks.is_blocked for token, marks in self.record.marks.items() if token in self.workers)


def consumers_in(items: Iterable[Item]) -> Iterator[StoredConsumer]:
    """Yield the consumers in these sorted items. Any client can write such keys, so unreadable ones are skipped."""
    for name, group in groupby(items, lambda item: item.key.removeprefix(CONSUMER_PREFIX).partition("/")[0]):
        own = {item.key.removeprefix(CONSUMER_PREFIX + name): item for item in group}
        with suppress(KeyError, *DECODING_ERRORS):
            yield _decode(name, own) if RECORD in own else _decode_old(name, own)


def _decode(name: str, items: dict[str, Item]) -> StoredConsumer:
    record = _decode_record(items[RECORD].value)
    revisions = {}
    for item in _with_prefix(items, PROGRESS):
        with suppress(*DECODING_ERRORS):
            progress = _decode_progress(item.value)
            for number, shard in enumerate(record.shards):
                if number in progress and progress[number].owner == shard.owner:
                    record.shards[number] = progress[number]
                    revisions[shard.owner] = item.revision
    edits = items[EDITS]
    last_edit = edits.version, decode_edit(edits.value), edits.revision
    return StoredConsumer(name, record, items[RECORD].revision, _workers(items), revisions, *last_edit)


def _decode_old(name: str, items: dict[str, Item]) -> StoredConsumer:
    old = _decode_old_record(items[OLD_RECORD].value)
    revisions = {}
    for item in _with_prefix(items, OLD_PROGRESS):
        with suppress(*DECODING_ERRORS):
            progress = _decode_old_progress(item.value)
            old.advance(progress)
            revisions[progress.owner] = item.revision
    return StoredConsumer(name, converted(old), items[OLD_RECORD].revision, _workers(items), revisions, is_old=True)


def _workers(items: dict[str, Item]) -> dict[int, str]:
    return {item.created: item.value.decode(errors="replace") for item in _with_prefix(items, CLAIMS)}


def _with_prefix(items: dict[str, Item], prefix: str) -> list[Item]:
    return [item for key, item in items.items() if key.startswith(prefix)]
