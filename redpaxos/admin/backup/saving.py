"""Save a replica's state as a backup, protect existing backups that hold more data, and report omissions."""

import heapq
import secrets
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from functools import partial
from itertools import chain, groupby
from operator import attrgetter
from pathlib import Path
from typing import BinaryIO

import msgspec
from msgspec.structs import astuple

from redpaxos.admin.backup.file import (
    MACHINES_FORMAT,
    PLAIN_FORMAT,
    SPARSE_FORMAT,
    BackupFile,
    DecreeRecord,
    EntryRecord,
    Header,
    KeyRecord,
    MachineRecord,
    Record,
    StreamRecord,
    Summary,
    read_header,
    write_file,
    write_records,
)
from redpaxos.admin.backup.log import PLACEHOLDER, by_command, remains_of
from redpaxos.admin.backup.pages import log_pages
from redpaxos.admin.backup.progress import Progress, tracked
from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.machines.kv.hidden import hidden_at
from redpaxos.paxos.machines.loading import Image
from redpaxos.paxos.messages.backups import OVERTAKEN, BackupPage, Moment, ReadBackup, Section
from redpaxos.paxos.notes import decode_notes
from redpaxos.paxos.releases import STREAM_RELEASE
from redpaxos.paxos.storage.formats import RELEASE

KEEP_ADVICE = "name a new file, or replace this one with --force"

# Each piece of a machine becomes one command, which has to fit into 64 KiB.
_PIECE_BYTES = 48_000
# A backup without streams stays readable for older releases, unless that takes more lines than this.
_NEEDLESS_ENTRY_COUNT = 1000
# How many pages of the trimmed entries are searched for such lines.
_SAMPLE_COUNT = 32


class State(ABC):
    """A point-in-time view of one replica's state, read page by page (paxos/requests/backups.py).

    Read its streams first, and its keys and state machine images before its entries.
    """

    # See the Header fields of the same names.
    stopped_nodes: tuple[str, ...] = ()
    unconfirmed_slot_count = 0
    voters: tuple[str, ...] = ()
    votes_left_out: tuple[str, ...] = ()

    def __init__(self, node: str, cluster_id: str, *, has_quorum: bool) -> None:
        self.node = node
        self.cluster_id = cluster_id
        self.has_quorum = has_quorum
        # The first read makes the replica freeze its state under this number, and later reads refer to it. The number
        # is random, so that concurrent backups do not collide.
        self._backup_number = secrets.randbits(60)
        self._has_votes = not has_quorum and self._execute_votes()
        self.moment = self._take_moment()
        self.summary = Summary(
            first_revision=self.moment.first_revision, first_id_revision=self.moment.first_id_revision
        )

    def saved_keys(self) -> Iterator[KeyRecord]:
        """Yield the keys that are not ephemeral, in the order in which they were created."""
        hidden = hidden_at(self.moment.release)
        position = 0
        saved_count = 0
        while position < self.moment.key_count:
            page = self._read(Section.KEYS, position)
            position = page.position
            saved_count += len(page.keys)
            self.summary.keys += sum(not key.key.startswith(hidden) for key in page.keys)
            yield from (KeyRecord(*astuple(key)) for key in page.keys)
        # The position counts all keys, including the ephemeral ones that the pages skip.
        self.summary.ephemeral_keys_left_out = position - saved_count

    def images(self) -> dict[str, Image]:
        """Return the images of the user state machines by name.

        The result is empty if the cluster has no id, as is the case below cluster version 4.
        """
        if not (self.moment.machines and self.cluster_id):
            return {}
        encoded = bytearray()
        while piece := self._read(Section.MACHINES, len(encoded)).images:
            encoded += piece
        return msgspec.msgpack.decode(encoded, type=dict[str, Image])

    def streams(self, progress: Progress | None = None) -> list[StreamRecord]:
        """Return the last version of every stream, in the order of their revisions."""
        last = {stream.name: stream for stream in tracked(self._versions(), progress, "reading streams")}
        self.summary.streams = len(last)
        return sorted(last.values(), key=attrgetter("revision"))

    def _versions(self) -> Iterator[StreamRecord]:
        """Yield the last version of each run that the replica still has, the oldest first."""
        slot = 0
        while self.moment.has_streams and slot < self.moment.slot:
            page = self._read(Section.STREAMS, slot)
            runs = (run for notes in page.notes for run in decode_notes(notes).runs)
            yield from (StreamRecord(run.stream, run.last_version, run.revision + run.count - 1) for run in runs)
            slot = page.position

    def has_many_needless_entries(self) -> bool:
        """Return whether a sparse backup would be much shorter, and the cluster can no longer be downgraded.

        A long range of trimmed entries is only sampled, because the answer affects nothing but the size of the file.
        """
        if self.moment.release < STREAM_RELEASE:
            return False
        count = 0
        revision = 0
        for remaining_count in range(_SAMPLE_COUNT, 0, -1):
            page = self._read(Section.LOG_SAMPLE, revision)
            end = min(page.first_revision, self.moment.end_revision)
            begin = max(revision, page.first_id_revision)
            page_end = min(page.position + len(page.entries), end)
            count += max(0, page_end - begin) - sum(1 for entry in page.entries if entry.id and entry.revision < end)
            revision = max(page_end, begin + (end - begin) // remaining_count)
            if count > _NEEDLESS_ENTRY_COUNT or revision >= end:
                break
        return count > _NEEDLESS_ENTRY_COUNT

    def entries(self, *, lists_removed: bool = True, follows_trims: bool = False) -> Iterator[EntryRecord]:
        """Yield the entries of the moment, from the first id on. Raises NotDoneError if a trim has deleted any since.

        Without `lists_removed`, trimmed entries of which the replica has kept nothing may be omitted. With
        `follows_trims`, a later trim is no error, and the summary records it.
        """
        summary = self.summary
        end = self.moment.end_revision
        revision = summary.first_id_revision
        for page in self._log_pages(revision):
            # A node that is old or has restarted reports later trims. Those matter only between `revision` and `end`.
            if min(page.first_revision, end) > max(summary.first_revision, revision):
                if not follows_trims:
                    raise NotDoneError(f"{OVERTAKEN}, as node {self.node} has restarted or predates 0.10: try again")
                summary.first_revision = min(page.first_revision, end)
            if min(page.first_id_revision, end) > revision:
                revision = min(page.first_id_revision, end)
                summary.first_id_revision = revision
            if lists_removed:
                yield from (EntryRecord(number, "", PLACEHOLDER) for number in range(revision, min(page.position, end)))
            yield from (
                EntryRecord(
                    entry.revision, entry.id, entry.value.decode(), entry.count, entry.time, entry.stream, entry.version
                )
                for entry in page.entries
                if revision <= entry.revision < end
            )
            revision = max(revision, page.position + len(page.entries))
        summary.entries = end - summary.first_revision  # Only the entries that still have their values count.

    def sparse_entries(self) -> Iterator[EntryRecord]:
        """Like entries(), but yield only what remains of the trimmed entries."""
        for entries in by_command(self.entries(lists_removed=False)):
            yield from remains_of(entries, self.summary.first_revision)

    def decrees(self) -> Iterator[DecreeRecord]:
        """Yield the decrees by name, and count them in the summary."""
        for decree in self._decrees():
            if decree.json is None:
                self.summary.forgotten_decrees += 1
            else:
                self.summary.decrees += 1
            if decree.is_unconfirmed:
                self.summary.unconfirmed_decrees += 1
            yield decree

    def _take_moment(self) -> Moment:
        moment = self._read(Section.MOMENT, 0).moment
        assert moment is not None
        return moment

    def _log_pages(self, revision: int) -> Iterator[BackupPage]:
        """Yield pages that cover the moment's log from this revision on."""
        return log_pages(self.node, partial(self._read, Section.LOG), revision, self.moment.end_revision)

    def _read(self, section: Section, position: int) -> BackupPage:
        return self._page_for(ReadBackup(0, self._backup_number, section, position, self._has_votes, RELEASE))

    def _page_for(self, request: ReadBackup) -> BackupPage:
        page = self._ask(request)
        if page.problem:
            raise NotDoneError(f"node {self.node} cannot continue, because {page.problem}: try again")
        return page

    def _execute_votes(self) -> bool:
        """Roll a copy of the replica forward with the votes that it lacks. Return whether a copy was made."""
        return False

    @abstractmethod
    def _ask(self, request: ReadBackup) -> BackupPage:
        """Send a request to the replica, and return its response."""

    @abstractmethod
    def _decrees(self) -> Iterator[DecreeRecord]:
        """Yield the decrees by name, without counting them."""


def damage_advice(store: str = "log.sqlite3") -> str:
    """Return the remedy for a damaged row in this store. Each value is stored twice, as a vote and in the log."""
    return (
        "Keep its data directory. A running node with an intact copy repairs it. Otherwise stop the nodes, copy that "
        f"directory without its {store}* files, and back up the copy and all other directories with --data-dir "
        "(docs/backup.md#an-entry-is-damaged)"
    )


def merged_decrees(stores: Iterable[Iterable[tuple[DecreeRecord, Ballot]]]) -> Iterator[DecreeRecord]:
    """Merge the sorted decrees of several stores.

    For each name, a forgotten decree takes precedence, then a learned value, then the vote with the highest ballot.
    """
    for _, found in groupby(heapq.merge(*stores, key=_name_of), _name_of):
        decree, _ = max(found, key=_precedence)
        yield decree


def _name_of(found: tuple[DecreeRecord, Ballot]) -> str:
    decree, _ = found
    return decree.name


def _precedence(found: tuple[DecreeRecord, Ballot]) -> tuple[bool, bool, Ballot]:
    decree, ballot = found
    is_forgotten = decree.json is None
    return is_forgotten, not decree.is_unconfirmed, ballot


def save(
    state: State,
    cluster: str,
    target: Path | BinaryIO,
    *,
    force: bool,
    allow_missing_machines: bool = False,
    progress: Progress | None = None,
) -> tuple[Header, Summary]:
    """Write a state to a file or a stream, and return the backup's header and summary.

    Raises RejectedError before it writes anything if a machine would be left out, unless the caller allows that.
    """
    moment = state.moment
    if moment.restoration is not None and not moment.restoration.is_done:
        raise RejectedError(
            "the cluster has only a part of its data, because a restore is not finished: run redpaxos restore again"
        )
    streams = state.streams(progress)
    images = state.images()
    is_sparse = bool(streams) or state.has_many_needless_entries()
    dense_format = MACHINES_FORMAT if images else PLAIN_FORMAT
    header = Header(
        format=SPARSE_FORMAT if is_sparse else dense_format,
        release=RELEASE,
        cluster=cluster,
        node=state.node,
        taken_at=datetime.now(UTC).replace(microsecond=0),
        has_quorum=state.has_quorum,
        slot=moment.slot,
        key_revision=moment.key_revision,
        log_revision=moment.end_revision - 1,
        machines_left_out=tuple(name for name in moment.machines if name not in images),
        machines=tuple(images),
        quota_bytes=moment.quota_bytes,
        cluster_id=state.cluster_id,
        stopped_nodes=state.stopped_nodes,
        unconfirmed_slot_count=state.unconfirmed_slot_count,
        voters=state.voters,
        votes_left_out=state.votes_left_out,
        last_time=moment.last_time,
    )
    if header.machines_left_out and not allow_missing_machines:
        raise RejectedError(
            "no backup was written, because it would lack these state machines: "
            f"{', '.join(header.machines_left_out)}. {_why_left_out(state)}; "
            "or save the rest with --allow-missing-machines"
        )
    records: Iterator[Record] = chain(
        [header],
        tracked(state.saved_keys(), progress, "saving keys", moment.key_count),
        tracked(_pieces(images), progress, "saving state machine chunks"),
        streams,
        tracked(state.sparse_entries() if is_sparse else state.entries(), progress, "saving log entries"),
        tracked(state.decrees(), progress, "saving decrees"),
        [state.summary],
    )
    if not isinstance(target, Path):
        write_records(target, records)
    elif force:
        write_file(target, records)
    else:
        write_file(target, records, lambda: check_replaceable(target, header, state.summary))
    return header, state.summary


def _why_left_out(state: State) -> str:
    """Explain why a state machine's image is missing, and how to fix that."""
    if not state.cluster_id:
        return "Backups have them once the cluster runs 0.4 or later: upgrade its nodes"
    if state.stopped_nodes:
        return "Name each with --machines, with a class that can restore its own snapshot"
    return f"Node {state.node} cannot restore them from their snapshots: fix their classes"


def _pieces(images: dict[str, Image]) -> Iterator[MachineRecord]:
    """Yield the image of each machine, split into records that a restore can send as one command each."""
    for name, image in images.items():
        encoded = msgspec.msgpack.encode(image)
        for number, begin in enumerate(range(0, len(encoded), _PIECE_BYTES)):
            end = begin + _PIECE_BYTES
            yield MachineRecord(name, number, encoded[begin:end], is_last=end >= len(encoded))


def has_content(path: Path) -> bool:
    """Return whether replacing this file would lose anything."""
    try:
        return path.is_file() and path.stat().st_size > 0
    except OSError as error:
        raise NotDoneError(f"cannot write {path}: {error.strerror}") from error


def check_replaceable(path: Path, header: Header, summary: Summary) -> None:
    """Raise RejectedError unless the new backup may replace this file.

    The file must be missing, empty, or a backup of the same history that is no newer than the new one.
    """
    if not has_content(path):
        return
    try:
        with path.open("rb") as file:
            why = why_kept(read_header(file, "it"), header) or _more_decrees(file, summary)
    except RejectedError as error:
        why = str(error)
    except OSError as error:
        why = f"it cannot be read ({error.strerror})"
    if why:
        raise RejectedError(f"{path} is kept, because {why}; {KEEP_ADVICE}")


def why_kept(former: Header, header: Header) -> str:
    """Return why the existing backup must be kept (it is newer or from another history), or an empty string.

    If the existing backup has no cluster id, only the cluster name, the state machines and the revisions are compared.
    """
    if former.cluster != header.cluster:
        return f"it is a backup of cluster {former.cluster!r}"
    if former.cluster_id not in ("", header.cluster_id):
        return (
            "it belongs to another cluster: "
            f"its cluster had the id {former.cluster_id!r}, and this one has {header.cluster_id or 'none'}"
        )
    if lost := [name for name in former.machines if name not in header.machines]:
        return f"it has the state machine {lost[0]!r}, and the new backup does not"
    reached = [
        ("key revision", former.key_revision, header.key_revision),
        ("log revision", former.log_revision, header.log_revision),
    ]
    # Slots are comparable only within one history, and only the id proves that both backups share one.
    if former.cluster_id:
        reached.append(("slot", former.slot, header.slot))
    for what, then, now in reached:
        if then > now:
            return f"it is newer: it has {what} {then}, and the new backup only {now}"
    return ""


def _more_decrees(file: BinaryIO, summary: Summary) -> str:
    """Return a reason to keep the backup in `file` if it has more decrees than the new one, or an empty string.

    Decrees have no revisions, but their count never decreases within a history, because forgotten names are kept.
    """
    try:
        former = BackupFile(file).summary
    except RejectedError:
        # A damaged file cannot be restored, and its header check already allowed replacing it.
        return ""
    # An unconfirmed decree was only voted for and may never have been chosen, so the new backup may lack it.
    then = former.decrees + former.forgotten_decrees - former.unconfirmed_decrees
    now = summary.decrees + summary.forgotten_decrees
    return f"it is newer: it has {then} decrees, and the new backup only {now}" if then > now else ""


def omission_warnings(header: Header, summary: Summary) -> Iterator[str]:
    """Yield a warning for everything that a backup lacks or may lack."""
    nodes = ", ".join(header.stopped_nodes or sorted({header.node, *header.voters}))
    if not header.has_quorum:
        if header.stopped_nodes:
            newest = f", of which {header.node} had learned the most" if len(header.stopped_nodes) > 1 else ""
            source = f"the files of {nodes}{newest}, and no running quorum has confirmed it"
        else:
            source = f"{'node' if nodes == header.node else 'nodes'} {nodes} alone, without a quorum"
        yield (
            f"this backup was taken from {source}. These may be missing, even if they were acknowledged: "
            f"writes to keys after revision {header.key_revision}, log entries after revision {header.log_revision}, "
            f"and decrees that were decided without {nodes}"
        )
    if header.votes_left_out:
        yield (
            f"the votes of {', '.join(header.votes_left_out)} are not in the backup, and may hold acknowledged writes. "
            "That needs nodes of 0.7 or later that answer, and state machines that can restore their snapshots. "
            "To save these writes, stop the nodes and back up their directories with --data-dir"
        )
    if header.unconfirmed_slot_count:
        yield (
            f"slots that {nodes} voted for and never saw decided: {header.unconfirmed_slot_count}. "
            "Their writes are in the backup, because they may have been acknowledged; they may also have failed"
        )
    if summary.unconfirmed_decrees:
        yield (
            f"decrees with a value that {nodes} voted for and never saw decided (is_unconfirmed): "
            f"{summary.unconfirmed_decrees}"
        )
    if summary.ephemeral_keys_left_out:
        yield (
            "number of locks and other ephemeral keys omitted, because they end with their sessions: "
            f"{summary.ephemeral_keys_left_out}"
        )
    if header.machines_left_out:
        yield f"custom state machines are not in the backup: {', '.join(header.machines_left_out)}"
