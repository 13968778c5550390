"""Retention does not overtake a reader that starts at the oldest entry, before it has read its first entry."""

from contextlib import nullcontext
from itertools import islice

import pytest
from click.testing import CliRunner

from redpaxos.cli.commands.log import log
from redpaxos.cli.options import Cluster
from redpaxos.cli.output import print_entry
from redpaxos.errors import TrimmedError
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.values import Entry
from redpaxos.rpc.log_reader import skip_trimmed
from redpaxos.testing import LocalCluster


@pytest.fixture
def client(monkeypatch):
    """Return a client of a log with five entries. One is trimmed just before each of its first two reads."""
    with LocalCluster("memory", members=["n1"]) as nodes:
        reader, retention = nodes.connect(), nodes.connect()
        for number in range(1, 6):
            retention.propose(number)
        read, beginnings = reader._stored_entries, [2, 3]  # noqa: SLF001 - both log() and entries() use it.

        def entries(*arguments, **options):
            if beginnings:
                retention.trim(beginnings.pop(0))
            yield from read(*arguments, **options)

        monkeypatch.setattr(reader, "_stored_entries", entries)
        monkeypatch.setattr(Cluster, "connect", lambda *_, **__: nullcontext(reader))
        yield reader


def run(*arguments):
    return CliRunner().invoke(log, [*arguments, "--cluster", "demo"])


def revisions(result):
    return [int(line.split()[0]) for line in result.stdout.splitlines()]


def test_show_begins_where_the_log_begins_when_it_is_read(client):
    result = run("show")
    assert (result.exit_code, revisions(result)) == (0, [3, 4, 5])
    assert result.stderr == "redpaxos: the log begins at revision 3: earlier entries are trimmed\n"


def test_tail_begins_where_the_log_begins_when_it_is_read(client, monkeypatch):
    read = client.entries

    def until_interrupted(*arguments, **options):
        yield from islice(read(*arguments, **options), 3)
        raise KeyboardInterrupt

    monkeypatch.setattr(client, "entries", until_interrupted)
    assert revisions(run("tail")) == [3, 4, 5]


@pytest.mark.parametrize("command", ["show", "tail"])
def test_a_revision_that_the_user_names_is_never_skipped(client, command):
    result = run(command, "--from", "1")
    assert (type(result.exception), result.stdout) == (TrimmedError, "")


def test_a_client_reads_from_the_oldest_entry(client):
    assert [entry.revision for entry in client.log(None)] == [2, 3, 4, 5]
    assert [entry.revision for entry in client.log(None)] == [3, 4, 5]
    client.trim(6)
    assert list(client.log(None)) == []


def test_a_trim_after_the_first_entry_is_an_error_instead_of_a_gap():
    def read(revision):
        yield revision
        raise TrimmedError(revision + 5)

    entries = skip_trimmed(read, 1)
    assert next(entries) == 1
    with pytest.raises(TrimmedError):
        next(entries)


def test_the_first_entry_of_a_batch_shows_its_size(capsys):
    print_entry(LOG, Entry(7, 0, Ballot(1, "n1"), "order", b"1", count=2), as_json=False)
    print_entry(LOG, Entry(8, 0, Ballot(1, "n1"), "", b"2"), as_json=False)
    assert capsys.readouterr().out == "     7  1  ballot 1.n1  id order  batch of 2\n     8  2  ballot 1.n1\n"
