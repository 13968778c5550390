"""A reader whose stored position belongs to another history of the log is warned, or refused if it stored the ID."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pykka
import pytest
from click.testing import CliRunner

import redpaxos.asyncio
from redpaxos import AddressError, OtherClusterError
from redpaxos.actors import Learner
from redpaxos.cli import cli
from redpaxos.testing import LocalCluster
from tests.helpers.cluster import eventually

OTHER_ID = "0123456789abcdef"
BEYOND = "does not exist yet"
EMPTY = "with an empty cluster ID"

READS = {
    "log": lambda client, start, **options: client.log(start, **options),
    "prefix": lambda client, start, **options: client.log(start, prefix="a", **options),
    "since": lambda client, start, **options: client.log(start, since=timedelta(days=1), **options),
    "stream": lambda client, start, **options: client.stream("ann").read(start, **options),
}
every_read = pytest.mark.parametrize("read", READS.values(), ids=READS)


@pytest.fixture
def nodes():
    """Return a cluster whose log has three entries, all in one stream."""
    with LocalCluster("memory", members=["n1"]) as running:
        running.connect().stream("ann").append(1, 2, 3)
        yield running


@every_read
def test_only_a_read_that_skips_future_entries_warns(nodes, read, caplog):
    client = nodes.connect()
    assert list(read(client, 4)) == []
    assert list(read(client, 5, node="n1")) == [], "one node may lag, so its end proves nothing"
    assert BEYOND not in caplog.text
    assert list(read(client, 5)) == []
    assert caplog.text.count(BEYOND) == 1
    assert "ends at version 3" in caplog.text or "ends at revision 3" in caplog.text


@every_read
def test_a_follower_warns_once_and_waits_for_its_position(nodes, read, caplog):
    client = nodes.connect()
    entries = read(client, 5, follow=True)
    with ThreadPoolExecutor(1) as pool:
        try:
            waiting = pool.submit(next, entries)
            eventually(lambda: BEYOND in caplog.text)
            client.stream("ann").append(4, 5)
            assert waiting.result(60).value == 5
        finally:
            entries.stop()
    assert caplog.text.count(BEYOND) == 1


@every_read
def test_a_stored_id_is_refused_by_another_cluster_whose_log_has_passed_the_position(nodes, read):
    client = nodes.connect()
    assert [entry.value for entry in read(client, 1, cluster_id="")] == [1, 2, 3]
    stored_id = client.cluster_id
    assert [entry.value for entry in read(nodes.connect(), 3, cluster_id=stored_id)] == [3]
    with LocalCluster("memory", members=["n1"]) as replaced:
        writer = replaced.connect()
        writer.stream("ann").append(*range(9))
        writer.trim(3)
        for reader, start in ((replaced.connect(), 4), (writer, 4), (writer, 1)):
            with pytest.raises(
                OtherClusterError, match=f"{stored_id}, but this cluster has the id {writer.cluster_id}"
            ):
                next(read(reader, start, cluster_id=stored_id, follow=True))
    with pytest.raises(AddressError, match="16 hexadecimal digits"):
        next(read(client, 1, cluster_id="demo"))


@every_read
def test_only_a_read_that_resumes_with_an_empty_id_warns_and_only_once(nodes, read, caplog):
    client = nodes.connect()
    list(read(client, 2))
    list(read(client, 1, cluster_id=""))
    list(client.stream("ann").read(3, backwards=True, cluster_id=""))
    assert EMPTY not in caplog.text
    for _ in range(2):
        assert [entry.value for entry in read(client, 2, cluster_id="")] == [2, 3]
        assert caplog.text.count(EMPTY) == 1


@pytest.mark.parametrize(("cluster_id", "first_start", "count"), [("", 2, 1), ("", 1, 0), (None, 2, 0)])
def test_a_client_with_an_empty_id_warns_if_its_first_read_resumes(nodes, caplog, cluster_id, first_start, count):
    with redpaxos.connect(transport=nodes.open_transport, cluster=nodes.name, cluster_id=cluster_id) as client:
        for start in (first_start, 3):
            assert list(client.log(start, timeout=60))[-1].value == 3
    assert caplog.text.count(EMPTY) == count


@pytest.mark.parametrize(("cluster_id", "count"), [("", 1), (None, 0)])
def test_a_client_of_the_default_test_cluster_warns_about_an_empty_id_too(caplog, cluster_id, count):
    with LocalCluster("memory", members=["n1"]) as default:
        default.make_default()
        client = redpaxos.connect(cluster_id=cluster_id, timeout=60)
        client.propose_many([1, 2])
        assert [entry.value for entry in client.log(2)] == [2]
    assert caplog.text.count(EMPTY) == count


def test_a_subscription_that_resumes_with_an_empty_id_warns(redpaxos_network, caplog):
    learner = Learner.start(redpaxos_network, 1, [1])
    for start, cluster_id, count in [(None, "", 0), (1, "", 0), (2, None, 0), (2, "", 1)]:
        learner.subscribe(pykka.ThreadingActor.start(), from_revision=start, cluster_id=cluster_id)
        assert caplog.text.count(EMPTY) == count


@every_read
def test_a_task_is_warned_and_refused_too(nodes, read, caplog):
    async def main():
        cluster = redpaxos.asyncio.Client(nodes.connect())
        with pytest.raises(OtherClusterError):
            await anext(read(cluster, 2, cluster_id=OTHER_ID))
        assert [entry async for entry in read(cluster, 5, cluster_id=cluster.cluster_id)] == []
        assert [entry.value async for entry in read(cluster, 3, cluster_id="")] == [3]

    asyncio.run(main())
    assert EMPTY in caplog.text
    assert BEYOND in caplog.text


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.parametrize("selection", ["", "--stream ann", "--prefix a"])
def test_a_command_is_warned_and_refused_too(redis_server, selection):
    with LocalCluster(redis_server.unix_url, members=["n1"]) as running:
        client = running.connect()
        client.stream("ann").append(1, 2, 3)

        def run(command):
            address = ["--cluster", running.name, "--redis", redis_server.unix_url]
            return CliRunner().invoke(cli, [*command.split(), *selection.split(), *address], prog_name="redpaxos")

        at_end = run(f"log show --from 4 --cluster-id {client.cluster_id}")
        assert (at_end.exit_code, at_end.stdout, at_end.stderr) == (0, "", "")
        for options in ("", "--node n1", "--node n1 --require-quorum"):
            assert run(f"log show --from 5 {options}").stderr.count(BEYOND) == 1
        for options, count in {"--from 2 --cluster-id=": 1, "--from 1 --cluster-id=": 0, "--from 2": 0}.items():
            assert run(f"log show {options}").stderr.count(EMPTY) == count
        for command in ("show", "tail"):
            refused = run(f"log {command} --from 2 --cluster-id {OTHER_ID} --timeout 2")
            assert (refused.exit_code, refused.stdout, client.cluster_id in refused.stderr) == (4, "", True)
