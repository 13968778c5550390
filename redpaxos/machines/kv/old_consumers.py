"""The state that consumers stored before release 15, and its conversion. Stores and backups hold these structs.

The first client that reads such a consumer stores its conversion, and empties the old record. That key stays, because
it shows that the consumer exists.
"""

from collections.abc import Iterable
from typing import Annotated

from msgspec import Meta, Struct

from redpaxos.machines.kv.consumers import (
    SHARD_COUNT,
    SHARED,
    Failure,
    Marks,
    Record,
    Shard,
    Straggler,
    Suspect,
    shard_of,
)

OLD_RECORD = SHARED + "record"
OLD_PROGRESS = "/progress/"

_DEATHS = "workers lost while handling this entry"
_ABANDONED = "AbandonedCallError:"
_HOLD = "\0hold"  # A straggler with this name stands for Record.hold. No stream can have the name.


class OldShard(Struct, array_like=True):
    """The state of the streams with one hash."""

    position: int
    owner: int = 0
    lost_owner: int = 0  # The token of a lost worker, for as long as the shard's calls are recorded.
    # Before 0.14: the revision of the recorded call, that of the last one during which a worker was lost, and how many
    # were lost during a call for the latter.
    calling: int = 0
    suspect: int = 0
    death_count: int = 0


class OldStraggler(Struct, array_like=True):
    """A stream with a position of its own. It is parked if it has an error."""

    position: int
    error: str = ""


class OldSuspect(Struct, frozen=True, array_like=True):
    """Like Suspect, with the number of calls that have ended their actors."""

    death_count: int = 0
    alone_count: int = 0
    is_slow: bool = False
    exit_count: int = 0


type _Suspects = dict[int, dict[int, OldSuspect]]  # By shard and revision.


class OldProgress(Struct, frozen=True, array_like=True):
    """A worker's statement that it has handled some shards and resumed streams below a position."""

    owner: int
    position: int
    shards: frozenset[int]
    streams: frozenset[str]
    calls: dict[int, int]  # OldShard.calling, by shard.
    recorded: _Suspects = {}


class OldRecord(Struct, array_like=True):
    """The state that a consumer's workers shared."""

    prefix: str
    shards: Annotated[list[OldShard], Meta(min_length=SHARD_COUNT, max_length=SHARD_COUNT)]
    stragglers: dict[str, OldStraggler] = {}
    seeks_start: bool = False
    blocked: list[int] = []  # Tokens.
    retried: list[int] = []  # The revisions of the parked entries that an operator has resumed.
    leaving: list[int] = []  # Tokens.
    recorded: _Suspects = {}
    suspects: _Suspects = {}

    def advance(self, progress: OldProgress) -> None:
        """Apply a worker's progress to what that worker still owns; idempotent."""
        for number, shard in enumerate(self.shards):
            if shard.owner == progress.owner and number in progress.shards:
                shard.position = max(shard.position, progress.position)
                shard.calling = progress.calls.get(number, 0)
                self.recorded.pop(number, None)
                if number in progress.recorded:
                    self.recorded[number] = progress.recorded[number]
        for stream in progress.streams & self.stragglers.keys():
            straggler = self.stragglers[stream]
            shard = self.shards[shard_of(stream)]
            if shard.owner == progress.owner and not straggler.error:
                straggler.position = max(straggler.position, progress.position)
                if straggler.position == shard.position:
                    del self.stragglers[stream]


def converted(old: OldRecord) -> Record:
    """Return the record that says the same. All stragglers are `unsaved`, so their next owners give them keys."""
    stragglers = {
        stream: _converted_straggler(each, old.shards[shard_of(stream)].position)
        for stream, each in old.stragglers.items()
    }
    hold = stragglers.pop(_HOLD).position if _HOLD in stragglers else 0
    marks = {token: Marks(token in old.leaving, token in old.blocked) for token in [*old.leaving, *old.blocked]}
    shards = [_converted_shard(old, number) for number in range(SHARD_COUNT)]
    return Record(old.prefix, shards, seeks_start=old.seeks_start, marks=marks, unsaved=stragglers, hold=hold)


def _converted_straggler(old: OldStraggler, shard_position: int) -> Straggler:
    if not old.error:
        return Straggler(old.position, max(old.position, shard_position) - 1)
    is_abandoned = old.error.startswith(_ABANDONED)
    is_final = old.error.startswith(_DEATHS)
    failure = Failure(1, old.error, is_final=is_final, is_abandoned=is_abandoned, hang_count=int(is_abandoned))
    return Straggler(old.position, max(old.position, shard_position - 1), failure=failure)


def _converted_shard(record: OldRecord, number: int) -> Shard:
    old = record.shards[number]
    recorded = _converted_suspects(record.recorded.get(number, {}).items())
    suspects = _converted_suspects(record.suspects.get(number, {}).items())
    if old.death_count:
        suspects.setdefault(old.suspect, Suspect(old.death_count, old.death_count))
    if old.calling:  # Such a worker made one call at a time.
        death_count = old.death_count + 1 if old.calling == old.suspect else 1
        recorded[old.calling] = Suspect(death_count, death_count)
    return Shard(old.position, old.owner, is_lost=bool(old.lost_owner), recorded=recorded, suspects=suspects)


def _converted_suspects(suspects: Iterable[tuple[int, OldSuspect]]) -> dict[int, Suspect]:
    """Leave out the entries that have only ended actors, because that now counts as a failed attempt."""
    return {
        revision: Suspect(each.death_count, each.alone_count, each.is_slow)
        for revision, each in suspects
        if each.death_count
    }
