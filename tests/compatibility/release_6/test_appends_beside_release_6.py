"""Batches and conditions wait until an upgrade from 0.6.0 is finalized, and clients of 0.6.0 read their entries."""

import subprocess
import sys

import pytest

from redpaxos.paxos.releases import APPEND_RELEASE
from redpaxos.paxos.storage.formats import RELEASE
from tests.compatibility.release_6.upgrade_steps import await_release, lead, restart
from tests.helpers.cluster import MEMBERS, Cluster
from tests.helpers.member_changes import run
from tests.helpers.reply_channel import answer_to, published

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

FORMER = APPEND_RELEASE - 1
# Neither condition ever holds in these tests.
NEW_FIELDS = [
    {"values": ["early", "early"]},
    {"value": "ignored", "if_last_revision": 0},
    {"value": "ignored", "after": "never"},
]
LOG = [(1, "plain", 1), (2, "batch", 2), (3, "", 3), (4, "", 4), (5, "next", 5), (6, "", 6), (7, "", 7)]


def require_refusals(cluster, name, *, is_final):
    """Publish each new field with and without an id. Only a node of 0.6.0 rejects it permanently."""
    for number, fields in enumerate(NEW_FIELDS):
        for request in (fields, fields | {"id": f"{name}-{number}"}):
            with published(cluster, request) as answers:
                answer = next(answers)
            assert "revision" not in answer
            assert answer["reason"].startswith("not a proposal: unknown key" if is_final else "unknown:"), answer


def run_old(release, cluster, *words):
    command = [*release.prefix, sys.executable, "-m", "redpaxos", *map(str, words), "--timeout", "20"]
    subprocess.run([*command, "--cluster", cluster.name, "--redis", cluster.url], check=True)


def log_of(client):
    return [(entry.revision, entry.id or "", entry.value) for entry in client.log(needs_quorum=True, timeout=20)]


def append_all_kinds(cluster):
    """Append the entries of LOG, between refused appends."""
    for request in (
        {"id": "plain", "value": 1},
        {"id": "batch", "values": [2, 3, 4], "if_last_revision": 1},
        {"id": "next", "value": 5, "after": "batch"},
        {"values": [6, 7]},
    ):
        assert "revision" in answer_to(cluster, **request)
        assert "conflict:" in answer_to(cluster, id="refused", values=[0, 0], if_last_revision=0)["reason"]


def test_no_new_field_takes_effect_whichever_node_leads_nor_once_the_upgrade_is_finalized(
    redis_server, tmp_path, releases
):
    old = releases[FORMER]
    with Cluster(redis_server, tmp_path, name="mixed-appends") as cluster, cluster.client() as client:
        cluster.start(release=old)
        await_release(cluster, client, FORMER)
        client.propose("first", timeout=20)
        restart(cluster, client, "n1")
        restart(cluster, client, "n2")
        lead(cluster, client, "n1")
        require_refusals(cluster, "new-leader", is_final=False)
        lead(cluster, client, "n3")
        require_refusals(cluster, "old-leader", is_final=True)
        restart(cluster, client, "n3")
        await_release(cluster, client, RELEASE)
        # A node that had kept a refused request would propose it when it leads.
        for node in MEMBERS:
            lead(cluster, client, node)
            assert answer_to(cluster, id=node, values=[node])["count"] == 1
        assert [[entry.value for entry in log] for log in cluster.logs(client)] == [["first", *MEMBERS]] * 3


def test_a_cluster_that_is_held_back_refuses_the_new_fields_and_can_be_downgraded(redis_server, tmp_path, releases):
    old = releases[FORMER]
    with Cluster(redis_server, tmp_path, name="held-back") as cluster, cluster.client() as client:
        cluster.configure(highest_release=FORMER)
        cluster.start(release=old)
        await_release(cluster, client, FORMER)
        client.propose("before", id="before", timeout=20)
        for node in MEMBERS:
            restart(cluster, client, node)
        cluster.leader(client)
        require_refusals(cluster, "held", is_final=False)
        assert answer_to(cluster, id="during", value="during")["revision"] == 2
        client.kv.put("key", "during", timeout=20)
        # One node leaves a snapshot, and the others leave their journals.
        assert cluster.terminate("n1") == 0
        cluster.kill("n2", "n3")
        cluster.start(release=old)
        await_release(cluster, client, FORMER)
        assert client.propose("during", id="during", timeout=20).revision == 2
        client.propose("after", timeout=20)
        assert [[entry.value for entry in log] for log in cluster.logs(client)] == [["before", "during", "after"]] * 3
        assert client.kv.get("key", timeout=20).value == b"during"


def test_an_old_client_reads_batches_and_conditional_appends(redis_server, tmp_path, releases):
    with (
        Cluster(redis_server, tmp_path, name="old-reader") as cluster,
        cluster.client() as client,
        releases[FORMER].client(cluster) as old,
    ):
        cluster.start()
        await_release(cluster, client, RELEASE)
        cluster.leader(client)
        old("row = lambda entry: (entry.revision, entry.id or '', entry.value)")
        old("followed = client.log(follow=True, timeout=20)")
        client.propose(1, id="plain", timeout=20)
        assert old("row(next(followed))") == LOG[0]
        append_all_kinds(cluster)
        assert old("[row(next(followed)) for _ in range(count)]", count=len(LOG) - 1) == LOG[1:]
        assert old("[row(entry) for entry in client.log(timeout=20)]") == LOG
        assert old("[row(entry) for entry in client.log(3, timeout=20)]") == LOG[2:]
        texts = [(revision, entry_id, b"%d" % value) for revision, entry_id, value in LOG]
        assert old("[row(entry) for entry in client.entries(timeout=20)]") == texts
        old("from msgspec.structs import astuple; from redpaxos.rpc.log_reader import LoggedCommand")
        old("actions = [action for slot in client.slots(timeout=20) for action in slot.actions]")
        commands = old("[astuple(action) for action in actions if isinstance(action, LoggedCommand)]")
        assert [command for command in commands if command[0]] == texts
        assert {value for revision, _, value in commands if not revision} == {b"0"}
        assert old("row(client.propose(2, id='batch', timeout=20))") == LOG[1]


def test_backups_are_compatible_between_the_releases_and_batches_need_the_new_one(redis_server, tmp_path, releases):
    old = releases[FORMER]
    with Cluster(redis_server, tmp_path / "new", ["n1"], name="new-source") as cluster, cluster.client() as client:
        cluster.start()
        await_release(cluster, client, RELEASE)
        cluster.leader(client)
        append_all_kinds(cluster)
        assert run(cluster, f"backup {tmp_path / 'by-new'} --timeout 20")[0] == 0
        run_old(old, cluster, "backup", tmp_path / "by-old")
    with Cluster(redis_server, tmp_path / "old", ["n1"], name="old-target") as cluster, cluster.client() as client:
        cluster.start(release=old)
        await_release(cluster, client, FORMER)
        code, said = run(cluster, f"restore {tmp_path / 'by-new'} --timeout 20")
        assert (code, "a restore of batches requires redpaxos 0.7" in said) == (3, True), said
        run_old(old, cluster, "restore", tmp_path / "by-new")
        assert log_of(client) == LOG
    with Cluster(redis_server, tmp_path / "back", ["n1"], name="new-target") as cluster, cluster.client() as client:
        cluster.start()
        assert run(cluster, f"restore {tmp_path / 'by-old'} --timeout 20")[0] == 0
        assert log_of(client) == LOG
