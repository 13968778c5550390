"""A node serves the entries and the last versions of streams as of a backup's moment, and loads versions and times."""

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import OVERTAKEN, LoadLog, ReadBackup, Section
from redpaxos.protocol.messages.local import Chosen, Expired
from redpaxos.protocol.notes import decode_notes
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.values import Append, Command, Part, Trim, Upgrade
from redpaxos.replica.execution.purge import PURGE
from redpaxos.replica.requests.backups import BackupHandler
from tests.helpers.node_context import FIRST, started
from tests.replica.execution.stored_slots import execute, vote
from tests.replica.requests.restoring_node import restoring
from tests.replica.requests.retention_node import Node, command

MINUTE = 60_000


def append(stream):
    return Append("", (b"1",), parts=(Part(stream, 1),))


def chosen(node, *actions):
    slot = node.replica.next_slot
    return Chosen(slot, FIRST, vote(slot, *actions).value)


def learn(node, *actions):
    """Execute a slot for each action, without purging."""
    for action in actions:
        node.store.write(node.replica.handle("p1", chosen(node, action)).persist, sync=False)
        node.replica.flush()


def node_with(*actions, **settings):
    node = Node(**settings)
    learn(node, Upgrade(RELEASE), *actions)
    return node


def purge(node):
    """Truncate every slot, and purge as far as possible. Return whether the purge still waits."""
    node.store.write([Truncated(LOG, node.replica.next_slot)], sync=True)
    while (effects := node.roles.handle("", Expired(PURGE))).persist:
        node.store.write(effects.persist, sync=True)
    return PURGE in started(effects)


def read(node, section, position=0, *, backup=1, has_votes=False):
    request = ReadBackup(7, backup, section, position, has_votes, RELEASE)
    return next((send.message for send in node.roles.role(BackupHandler).handle("c", request).send), None)


def versions(node, **options):
    end_slot = read(node, Section.MOMENT, **options).moment.slot
    found = {}
    slot = 0
    while slot < end_slot:
        page = read(node, Section.STREAMS, slot, **options)
        assert not page.problem
        found |= {run.stream: run.last_version for notes in page.notes for run in decode_notes(notes).runs}
        slot = page.position
    return found


@pytest.mark.parametrize("page_bytes", [1, 10_000])
def test_a_version_that_is_superseded_during_a_backup_is_purged_only_after_it_was_read(page_bytes):
    node = node_with(append("a"), append("b"), append("b"), Trim(4, 4), page_bytes=page_bytes)
    purge(node)
    read(node, Section.MOMENT)
    learn(node, append("a"), append("c"), command("last"), Trim(6, 6))
    assert purge(node)
    read(node, Section.LOG_SAMPLE)
    assert purge(node)
    assert versions(node) == {"a": 1, "b": 2}
    read(node, Section.LOG)
    assert not purge(node)
    assert versions(node, backup=2) == {"a": 2, "b": 2, "c": 1}


def test_an_abandoned_backup_stops_pausing_the_purge_and_cannot_continue():
    node = node_with(append("a"))
    read(node, Section.MOMENT)
    node.context.time.milliseconds += MINUTE - 1
    assert read(node, Section.STREAMS).notes
    node.context.time.milliseconds += MINUTE - 1
    read(node, Section.LOG, backup=2)
    assert purge(node)
    node.context.time.milliseconds += 1
    assert not purge(node)
    assert "waited for a minute" in read(node, Section.STREAMS).problem


def test_a_moment_shows_that_the_log_has_no_streams():
    node = node_with(command("a"))
    assert not read(node, Section.MOMENT).moment.has_streams


def values(node, position=0, **options):
    page = read(node, Section.LOG, position, **options)
    return page.problem or [entry.value for entry in page.entries]


def test_a_client_reads_the_entries_of_its_moment_after_a_trim():
    node = node_with(*map(command, "abc"), Trim(2, 2), page_bytes=1)
    moment = read(node, Section.MOMENT).moment
    assert (moment.first_revision, moment.first_id_revision) == (2, 2)
    learn(node, command("d"), Trim(5, 5))
    for section in (Section.KEYS, Section.MACHINES, Section.LOG_SAMPLE, Section.LOG):
        node.context.time.milliseconds += MINUTE - 1
        assert purge(node)
        page = read(node, section)
    assert (page.first_revision, page.first_id_revision, page.entries[0].value) == (2, 2, command("b").value)
    for _ in range(2):  # The first response with the last page is lost.
        assert values(node, 3) == [command("c").value]
        assert purge(node)
    node.context.time.milliseconds += 10_000
    assert not purge(node)


@pytest.mark.parametrize("first", [command("a"), Command("", b"1")])
@pytest.mark.parametrize("trim", [Trim(2, 1), Trim(2, 2), Trim(3, 3)])
def test_a_backup_whose_pause_has_ended_fails_only_once_an_entry_is_purged(first, trim):
    node = node_with(first, command("b"))
    read(node, Section.MOMENT)
    learn(node, trim)
    node.context.time.milliseconds += MINUTE
    assert values(node) == [first.value, command("b").value]
    assert not purge(node)
    assert values(node) == OVERTAKEN


@pytest.mark.parametrize("first_revision", [1, 3])
def test_an_id_that_is_used_again_during_a_backup_does_not_renumber_entries(first_revision):
    node = node_with(command("a"))
    node.receive(chosen(node, Command("", b"2"), command("b"), command("a"), command("c")))
    learn(node, Trim(first_revision, first_revision))
    read(node, Section.MOMENT)
    learn(node, Trim(5, 5), command("b"))
    assert values(node) == OVERTAKEN


def test_a_backup_with_votes_keeps_its_entries_if_the_quorum_returns_and_trims():
    node = node_with(command("a"))
    execute(node, vote(2, command("b")))
    learn(node, command("other"), Trim(3, 3))
    assert purge(node)
    assert read(node, Section.MOMENT, has_votes=True).moment.first_revision == 1
    assert values(node, has_votes=True) + values(node, 2, has_votes=True) == [command(name).value for name in "ab"]


def test_a_node_forgets_finished_backups_before_a_running_one():
    node = node_with(command("a"))
    read(node, Section.MOMENT)
    learn(node, Trim(2, 2))
    for backup in range(2, 300):
        read(node, Section.MOMENT, backup=backup)
        read(node, Section.LOG, backup=backup)
    assert (values(node), len(node.replica.backup_holds.logs)) == ([command("a").value], 256)


def test_listing_the_versions_does_not_read_the_values_of_the_log(monkeypatch):
    node = node_with(*(append(str(number % 10)) for number in range(200)))
    learned, pages = node.store.learned, []
    monkeypatch.setattr(node.store, "learned", lambda *arguments: pages.append(learned(*arguments)) or pages[-1])
    assert versions(node) == dict.fromkeys("0123456789", 20)
    assert sum(map(len, pages)) < 5


def test_the_first_stream_counts_before_it_is_written():
    node = node_with()
    effects = node.replica.handle("p1", chosen(node, append("a")))
    assert read(node, Section.MOMENT).moment.has_streams
    assert read(node, Section.STREAMS) is None
    node.store.write(effects.persist, sync=False)
    assert versions(node) == {"a": 1}


@pytest.mark.parametrize("page_bytes", [1, 10_000])
def test_votes_continue_the_versions_whatever_the_cluster_chooses_later(page_bytes):
    node = node_with(append("a"), append("b"), page_bytes=page_bytes)
    execute(node, vote(3, append("a")), vote(4), vote(5, append("c")))
    learn(node, append("b"), append("other"), command("last"), Trim(5, 5))
    assert purge(node)
    assert versions(node, has_votes=True) == {"a": 2, "b": 1, "c": 1}


def test_pages_skip_removed_entries():
    anonymous = Append("", (b"0",) * 5)
    node = node_with(anonymous, command("a"), anonymous, command("b"), Trim(12, 1))
    purge(node)
    pages = [read(node, Section.LOG, revision) for revision in (0, 6, 7, 12)]
    assert [(page.position, page.entries[0].id) for page in pages] == [(6, "a"), (6, "a"), (12, "b"), (12, "b")]


def test_loaded_entries_get_their_own_versions_and_times_or_none():
    node = restoring()
    node.context.time.unix_milliseconds = 900
    timed = Append("", (b"4",), parts=(Part("a", 1, version=7),), time=500)
    node.receive(LoadLog(7, 1, (Command("old", b"1"), Append("", (b"2",), True), timed)))
    found = [(entry.id, entry.count, entry.time, entry.version) for entry in read(node, Section.LOG).entries]
    assert found == [("old", 0, 0, 0), ("", 1, 0, 0), ("", 0, 500, 7)]
    assert read(node, Section.MOMENT).moment.last_time == 500


def test_a_stream_that_only_a_vote_has_counts_for_the_backup_of_the_votes():
    node = node_with()
    execute(node, vote(1, append("a")))
    assert read(node, Section.MOMENT, has_votes=True).moment.has_streams
