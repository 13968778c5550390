"""A node serves the pages of a backup, and the leader loads a backup's log."""

from redpaxos.protocol.messages.backups import LoadLog, ReadBackup, ReadDecrees, SavedDecree, Section
from redpaxos.protocol.messages.keys import Delete, Put, Restore, encode
from redpaxos.protocol.messages.local import Expired, Propose
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import action_size
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.store.records import Promised, Truncated, Voted
from redpaxos.protocol.values import Append, Command, Trim
from redpaxos.replica.requests.backups import ABANDON, BackupHandler, DecreeSource
from tests.helpers.node_context import BLUE, FIRST, GREEN, batch, context, empty_store
from tests.replica.requests.restoring_node import restoring
from tests.replica.requests.retention_node import Node, command, leading


def read(node, section, backup=0):
    return node.receive(ReadBackup(7, backup, section), "c")[0]


def test_a_node_keeps_the_frozen_state_of_a_few_backups_for_a_while():
    node = leading("ab")
    moment = read(node, Section.MOMENT).moment
    node.replica.executor.key_value.execute(encode(Put("later", b"")))
    assert (read(node, Section.MOMENT).moment, read(node, Section.KEYS).keys) == (moment, ())
    for backup in range(1, 5):
        read(node, Section.MOMENT, backup)
    assert read(node, Section.KEYS).problem
    assert read(node, Section.KEYS, 1).keys
    node.receive(Expired(ABANDON))
    assert read(node, Section.KEYS, 1).problem


def test_a_page_of_the_log_has_digests_for_trimmed_values_and_no_expired_ids():
    node = leading("abc")
    node.receive(Propose((Trim(3, 2),)))
    assert [entry.value for entry in read(node, Section.LOG).entries] == [
        trimmed_value(command("b").value),
        command("c").value,
    ]


def test_the_leader_loads_one_slot_at_the_end_of_the_log_once():
    node, load = leading(batch_bytes=2 * action_size(Append("", GREEN.values, time=0))), LoadLog(7, 1, (GREEN,) * 3)
    assert Node().receive(load) == []
    assert node.receive(load)[0].problem == "no restore is in progress"
    node.replica.executor.key_value.execute(encode(Restore("x", 0)))
    assert "not JSON" in node.receive(LoadLog(7, 1, (Command("", b"{"),)))[0].problem
    assert [node.receive(load)[0].position for _ in range(3)] == [1, 3, 3]
    assert [len(node.roles.role(BackupHandler).handle("c", LoadLog(7, 3, (GREEN,))).send_local) for _ in range(2)] == [
        1,
        0,
    ]


def test_the_leader_loads_batches_and_single_entries_into_one_slot():
    node = restoring()
    node.receive(LoadLog(7, 1, (Append("a", (b"1", b"2"), True), GREEN, Append("", (b"3",), True))))
    entries = read(node, Section.LOG).entries
    assert [(entry.id, entry.count) for entry in entries] == [("a", 2), ("", 0), (GREEN.id, 0), ("", 1)]
    assert len({entry.slot for entry in entries}) == 1


def test_a_loaded_batch_has_to_be_valid_but_its_digests_do_not_count_against_the_limit():
    node = restoring(value_bytes=40)

    def problem_of(*values):
        return node.receive(LoadLog(7, 1, (Append("a", values, True),)))[0].problem

    assert "not JSON" in problem_of(b"1", b"{")
    assert problem_of(b"1" * 40, b"2") == "together, the values have 41 bytes, at most 40 are allowed"
    assert problem_of(trimmed_value(b"1"), trimmed_value(b"2"), b"3" * 38) == ""
    assert node.replica.next_revision == 4


def test_decrees_come_in_pages():
    store = empty_store()
    votes = [Voted(f"decree:{number:03}", 0, FIRST, batch(BLUE)) for number in range(101)]
    store.write(
        [*votes, Promised("decree:asked", FIRST), Promised("decree:gone", FIRST), Truncated("decree:gone", 1)],
        sync=True,
    )
    first, last = (
        DecreeSource(context(), store).handle("c", ReadDecrees(7, after)).send[0].message for after in ("", "099")
    )
    assert (len(first.decrees), first.after) == (100, "099")
    assert (last.decrees, last.after) == ((SavedDecree("100", BLUE, FIRST), SavedDecree("gone", None)), "")


def test_a_page_of_decrees_ends_when_it_is_full():
    store = empty_store()
    store.write([Voted(f"decree:{name}", 0, FIRST, batch(BLUE)) for name in "ab"], sync=True)
    source = DecreeSource(context(settings=Settings(page_bytes=1)), store)
    page = source.handle("c", ReadDecrees(7, "")).send[0].message
    assert (page.decrees, page.after) == ((SavedDecree("a", BLUE, FIRST),), "a")


def test_no_backup_begins_while_the_store_has_much_garbage(monkeypatch):
    monkeypatch.setattr("redpaxos.replica.requests.backups._LEFTOVER_COUNT", 10)
    node = leading()
    store = node.replica.executor.key_value
    store.execute_some([encode(Put(f"key{number}", b"")) for number in range(100)])
    store.execute(encode(Delete("key", prefix=True)))
    assert node.receive(ReadBackup(7, 0, Section.MOMENT), "c") == []
    store.free_leftovers(100)
    assert read(node, Section.MOMENT).moment is not None
