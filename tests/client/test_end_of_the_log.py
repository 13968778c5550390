"""A log read returns everything chosen before it began, or reports that no quorum could confirm the end."""

import asyncio
import itertools
import math
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

import redpaxos.asyncio
from redpaxos.admin.backup.source import Source
from redpaxos.channels.names import Channels
from redpaxos.cli import cli
from redpaxos.client import Client, thread_of
from redpaxos.errors import NotDoneError
from redpaxos.paxos.messages.wire import LogPage
from redpaxos.paxos.replica.erasure_barrier import ErasureBarrier
from redpaxos.paxos.requests.backups import BackupHandler
from redpaxos.rpc.log_reader import LoggedCommand
from redpaxos.testing import LocalCluster
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import eventually

NO_QUORUM = "no quorum could confirm the end of the log"
VALUES = ["early", "late", "latest"]


class Stage:
    """Three nodes. The follower `behind` has only the first of VALUES, and receives from clients but not from nodes."""

    def __init__(self):
        self.behind = ""
        hub = MemoryHub()
        stage = self

        class Link(MemoryTransport):
            def subscribe(self, channel, deliver):
                super().subscribe(channel, lambda name, payload: self.is_cut(name) or deliver(name, payload))

            def publish(self, channel, payload):
                self.owner = Channels.sender(channel)
                super().publish(channel, payload)

            def is_cut(self, channel):
                return self.owner == stage.behind != "" and Channels.sender(channel) in {"n1", "n2", "n3"} - {
                    self.owner
                }

            owner = ""

        self.nodes = LocalCluster(lambda: Link(hub))

    def fall_behind(self):
        leader = self.nodes.leader()
        follower = min(set(self.nodes.members) - {leader})
        with Client(self.nodes.open_transport(), self.nodes.name, node=leader) as writer:
            writer.propose(VALUES[0])
            eventually(lambda: writer.end_revision(node=follower) == 2)
            self.behind = follower
            for value in VALUES[1:]:
                writer.propose(value)
            writer.decide("colour", "blue")
            writer.kv.put("key", "value")

    def connect(self):
        """Return a new client for which the lagging node was the first to respond."""
        client = self.nodes.connect()
        thread_of(client).engine.reads._any_node = self.behind  # noqa: SLF001
        return client

    def run(self, *arguments):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("redpaxos.cli.options.Cluster.connect", lambda _: self.connect())
            return CliRunner().invoke(cli, [*arguments, "--cluster", "test"], prog_name="redpaxos")


@contextmanager
def staged():
    stage = Stage()
    with stage.nodes:
        stage.fall_behind()
        yield stage


@pytest.fixture(scope="module")
def stage():
    with staged() as made:
        yield made


@pytest.fixture(scope="module")
def survivor():
    """Only the node that is behind still runs."""
    with staged() as made:
        for node in set(made.nodes.members) - {made.behind}:
            made.nodes.stop(node)
        yield made


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr("redpaxos.rpc.log_reader._BEHIND_SECONDS", 0.02)


@pytest.fixture
def short_wait_for_quorum(monkeypatch):
    monkeypatch.setattr("redpaxos.rpc.log_reader._QUORUM_SECONDS", 0.02)


def values(entries):
    return [entry.value for entry in entries]


def commands(slots):
    return [action.revision for slot in slots for action in slot.actions if isinstance(action, LoggedCommand)]


READS = {
    "log": (lambda client, **options: values(client.log(**options)), VALUES, VALUES[:1]),
    "log from later": (lambda client, **options: values(client.log(3, **options)), VALUES[2:], []),
    "slots": (lambda client, **options: commands(client.slots(**options)), [1, 2, 3], [1]),
    "end revision": (lambda client, **options: client.end_revision(**options), 4, 2),
    "end slot": (lambda client, **options: client.end_slot(**options) > 4, True, False),
    "first revision": (lambda client, **options: client.first_revision(**options), 1, 1),
}
every_read = pytest.mark.parametrize(("read", "whole", "part"), READS.values(), ids=READS)


@every_read
def test_a_new_client_gets_everything_though_its_node_is_cut_off(stage, read, whole, part, caplog):
    with stage.connect() as client:
        assert read(client, node=stage.behind) == part
        assert read(client) == whole
    assert NO_QUORUM not in caplog.text


def test_the_client_for_asyncio_gets_everything(stage):
    async def read(client):
        return [entry.value async for entry in redpaxos.asyncio.Client(client).log(needs_quorum=True)]

    with stage.connect() as client:
        assert asyncio.run(read(client)) == VALUES


def test_a_follower_gets_everything_at_its_start(stage):
    with stage.connect() as client:
        assert values(itertools.islice(client.log(follow=True), 3)) == VALUES


def test_the_commands_print_everything(stage):
    shown = stage.run("log", "show", "--require-quorum")
    assert (shown.exit_code, len(shown.stdout.splitlines()), shown.stderr) == (0, 3, "")
    assert stage.run("decree", "list").stdout == "colour\n"


def test_a_named_node_that_is_cut_off_fails_a_read_that_needs_a_quorum(stage):
    with stage.connect() as client, pytest.raises(NotDoneError, match=NO_QUORUM):
        list(client.log(node=stage.behind, needs_quorum=True, timeout=0.5))


def test_a_confirmation_does_not_count_for_a_node_that_has_restarted_since(stage, monkeypatch):
    """The leader's first page seems to come from its next incarnation, which has lost what it had learned."""
    with stage.connect() as client:
        connection = thread_of(client).engine.connection
        codec = connection._codec  # noqa: SLF001
        forged = []

        class Restarting:
            encode = codec.encode

            def decode(self, payload, channel):
                envelope = codec.decode(payload, channel)
                group_message = envelope.messages[0]
                if forged or envelope.source == stage.behind or not isinstance(group_message.message, LogPage):
                    return envelope
                forged.append(replace(group_message, message=replace(group_message.message, end_revision=1)))
                return replace(envelope, store_id="another", incarnation=envelope.incarnation + 1, messages=(*forged,))

        monkeypatch.setattr(connection, "_codec", Restarting())
        assert client.end_revision() == 4
        assert forged


def test_a_backup_does_not_claim_a_quorum_for_a_node_that_has_lost_slots_since(stage, monkeypatch):
    begin = BackupHandler._begin  # noqa: SLF001

    def begin_earlier(handler, message):
        page = begin(handler, message)
        return replace(page, moment=replace(page.moment, slot=1))

    monkeypatch.setattr(BackupHandler, "_begin", begin_earlier)
    with stage.connect() as client, pytest.raises(NotDoneError, match="has restarted, and lacks slot"):
        Source(client, 10.0)


def test_a_follower_leaves_a_node_that_is_cut_off_later_and_a_trim_is_seen(monkeypatch):
    monkeypatch.setattr("redpaxos.rpc.log_reader.QUIET_SECONDS", 0.05)
    monkeypatch.setattr("redpaxos.rpc.log_reader.PAGE_SECONDS", 0.1)
    stage = Stage()
    with ThreadPoolExecutor() as pool, stage.nodes, stage.nodes.connect() as writer, stage.nodes.connect() as reader:
        follower = min(set(stage.nodes.members) - {stage.nodes.leader()})
        reads = thread_of(reader).engine.reads
        reads._any_node = follower  # noqa: SLF001
        confirmations = []
        confirm = reads.confirmed_page
        monkeypatch.setattr(reads, "confirmed_page", lambda *asked: confirmations.append(asked) or confirm(*asked))
        followed = pool.submit(next, reader.log(follow=True))
        eventually(lambda: len(confirmations) > 1)
        stage.behind = follower
        writer.propose("unheard")
        assert followed.result(30.0).value == "unheard"
        writer.trim(2)
        with stage.connect() as client:
            assert (client.first_revision(node=follower), client.first_revision()) == (1, 2)


@every_read
@pytest.mark.usefixtures("short_wait_for_quorum")
def test_a_sole_survivor_is_read_with_a_warning_even_without_a_time_limit(survivor, read, whole, part, caplog):
    with survivor.connect() as client:
        assert read(client, node=survivor.behind) == part
        assert NO_QUORUM not in caplog.text
        assert read(client, timeout=math.inf) == part
    assert caplog.text.count(NO_QUORUM) == 1


@pytest.mark.usefixtures("short_wait_for_quorum")
@pytest.mark.parametrize("command", ["show", "slots"])
@pytest.mark.slow
def test_a_command_prints_a_sole_survivors_log_and_warns_once(survivor, command):
    shown = survivor.run("log", command)
    assert (shown.exit_code, "early" in shown.stdout, "late" in shown.stdout) == (0, True, False)
    assert shown.stderr.count(f"redpaxos: {NO_QUORUM}") == 1
    strict = survivor.run("log", command, "--require-quorum", "--timeout", "1")
    assert strict.exit_code == 4
    assert strict.stderr.startswith(f"redpaxos: {NO_QUORUM} within 1.0 s")


def test_a_sole_survivor_lists_no_decrees_and_says_that_its_members_are_unconfirmed(survivor):
    listed = survivor.run("decree", "list", "--timeout", "0.1")
    assert (listed.exit_code, listed.stdout) == (4, "")
    members = survivor.run("member", "list", "--timeout", "1")
    assert members.exit_code == 0
    assert "no quorum could confirm the members" in members.stderr


@pytest.fixture(scope="module")
def missed_erasure():
    """The node that is behind has every entry, and lacks only the erasure of the first and the last one."""
    made = Stage()
    with made.nodes, made.nodes.connect(timeout=60) as writer:
        writer.stream("ann").append("secret", "kept", "secret")
        follower = min(set(made.nodes.members) - {made.nodes.leader()})
        eventually(lambda: writer.end_revision(node=follower) == 4)
        made.behind = follower
        writer.erase([1, 3])
        yield made


VALUE_READS = {
    "log": Client.log,
    "followed log": lambda client, **options: client.log(follow=True, limit=3, **options),
    "prefix": lambda client, **options: client.log(prefix="a", **options),
    "stream": lambda client, **options: client.stream("ann").read(**options),
    "backwards": lambda client, **options: client.stream("ann").read(backwards=True, **options),
    "slots": lambda client, **options: (
        action for slot in client.slots(**options) for action in slot.actions if isinstance(action, LoggedCommand)
    ),
}


@pytest.mark.parametrize("read", VALUE_READS.values(), ids=VALUE_READS)
@pytest.mark.slow
def test_a_read_that_needs_a_quorum_takes_no_page_from_a_node_that_lacks_an_erasure(missed_erasure, read, monkeypatch):
    monkeypatch.setattr("redpaxos.rpc.selection_reader._PAGE_ENTRY_COUNT", 1)
    with missed_erasure.connect() as client:
        assert next(read(client, node=missed_erasure.behind)).json == b'"secret"'
        texts = [entry.json for entry in read(client, needs_quorum=True, timeout=60)]
        assert texts == [b"<erased>", b'"kept"', b"<erased>"]
        with pytest.raises(NotDoneError):
            list(read(client, node=missed_erasure.behind, needs_quorum=True, timeout=0.1))


def test_without_a_quorum_a_read_that_needs_one_yields_what_the_node_has_and_then_fails(survivor):
    with survivor.connect() as client:
        entries = client.log(needs_quorum=True, timeout=2)
        assert next(entries).value == VALUES[0]
        with pytest.raises(NotDoneError, match=NO_QUORUM):
            next(entries)


@pytest.mark.parametrize("start", [1, None])
def test_without_a_quorum_a_read_with_a_limit_fails_before_its_first_entry(survivor, start):
    async def read_async():
        return await anext(redpaxos.asyncio.Client(client).log(start, needs_quorum=True, limit=1, timeout=0.3))

    with survivor.connect() as client:
        assert next(client.log(start, node=survivor.behind, limit=1)).value == VALUES[0]
        with pytest.raises(NotDoneError):
            next(client.log(start, needs_quorum=True, limit=1, timeout=0.3))
        with pytest.raises(NotDoneError):
            asyncio.run(read_async())


def test_without_a_quorum_it_yields_nothing_from_a_node_that_knows_of_erasures():
    with LocalCluster("memory") as nodes, nodes.connect(timeout=60) as client:
        client.erase([client.propose("secret").revision])
        eventually(lambda: any(entry.is_erased for entry in client.log(node="n1")))
        nodes.stop("n2")
        nodes.stop("n3")
        with pytest.raises(NotDoneError, match=NO_QUORUM):
            next(client.log(node="n1", needs_quorum=True, timeout=2))


def test_a_backup_with_a_quorum_has_the_erasure_or_fails_if_its_node_has_lost_it(missed_erasure, monkeypatch):
    with missed_erasure.connect() as client:
        source = Source(client, 60.0)
        assert [entry.json for entry in source.sparse_entries()] == ["<erased>", '"kept"', "<erased>"]
        read = BackupHandler._entries  # noqa: SLF001
        monkeypatch.setattr(BackupHandler, "_entries", lambda *asked: replace(read(*asked), erased_count=0))
        with pytest.raises(NotDoneError, match="has restarted, and lacks an erasure"):
            next(source.sparse_entries())


def test_a_reader_leaves_the_nearest_node_if_that_node_keeps_waiting_for_an_erasure(missed_erasure, monkeypatch):
    is_behind = property(lambda barrier: not barrier.erased_end, lambda *_: None)
    monkeypatch.setattr(ErasureBarrier, "is_behind", is_behind, raising=False)
    monkeypatch.setattr("redpaxos.rpc.reads.answers", lambda proposer, _: proposer.node == missed_erasure.behind)
    monkeypatch.setattr("redpaxos.rpc.reads.PAGE_SECONDS", 0.2)
    with missed_erasure.connect() as client:
        assert next(client.log(timeout=20)).is_erased
