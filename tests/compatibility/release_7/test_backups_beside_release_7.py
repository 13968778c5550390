"""0.7.0 refuses streams in a backup or a cluster, and exchanges all other backups with this release."""

import subprocess
import sys

import pytest

from redpaxos.paxos.storage.formats import RELEASE
from tests.helpers.cluster import Cluster
from tests.helpers.member_changes import run
from tests.helpers.reply_channel import answer_to
from tests.helpers.retention import kept_entries, running

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


def run_with(prefix, cluster, *words):
    command = [*prefix, sys.executable, "-m", "redpaxos", *map(str, words), "--timeout", "20"]
    options = ["--cluster", cluster.name, "--redis", cluster.url]
    done = subprocess.run([*command, *options], capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


def test_streams_are_refused_wherever_they_would_be_lost(redis_server, tmp_path, releases):
    old = releases[7].prefix
    with running(redis_server, tmp_path / "with-streams") as (cluster, _):
        answer_to(cluster, stream="ann", value=1)
        code, said = run_with(old, cluster, "backup", tmp_path / "by-old")
        assert (code, "the log has streams" in said, (tmp_path / "by-old").exists()) == (4, True, False), said
        assert run(cluster, f"backup {tmp_path / 'by-new'} --timeout 20")[0] == 0
        cluster.kill("n1")
        offline = run_with(old, cluster, "backup", tmp_path / "by-old", "--data-dir", cluster.data_directory("n1"))
        assert (offline[0] != 0, (tmp_path / "by-old").exists()) == (True, False)
    with running(redis_server, tmp_path / "held-empty", highest_release=7) as (cluster, client):
        code, said = run_with(old, cluster, "restore", tmp_path / "by-new")
        assert (code, f"has backup format 3, written by release {RELEASE}" in said) == (3, True), said
        code, said = run(cluster, f"restore {tmp_path / 'by-new'} --timeout 20")
        assert (code, "a restore of streams requires redpaxos 0.8" in said) == (3, True), said
        assert client.propose("first", timeout=20).revision == 1


def test_backups_without_streams_are_exchanged_and_entries_never_get_the_time_of_a_restore(
    redis_server, tmp_path, releases
):
    old = releases[7].prefix
    with running(redis_server, tmp_path / "with-times") as (cluster, _):
        answer_to(cluster, id="single", value=1)
        answer_to(cluster, values=[2, 3])
        entries = kept_entries(cluster)
        assert all(entry["time"] for entry in entries)
        assert run_with(old, cluster, "backup", tmp_path / "by-old") == (0, "")
        assert run(cluster, f"backup {tmp_path / 'by-new'} --timeout 20")[0] == 0
    untimed = [entry | {"time": None} for entry in entries]
    cases = [
        ((), "by-new", 8, entries),
        ((), "by-new", 7, untimed),
        ((), "by-old", 8, untimed),
        (old, "by-new", 8, untimed),
    ]
    for number, (prefix, file, release, expected) in enumerate(cases):
        with running(redis_server, tmp_path / f"target-{number}", highest_release=release) as (cluster, _):
            code, said = run_with(prefix, cluster, "restore", tmp_path / file)
            assert (code, "without their times" in said, "ids() may" in said) == (0, release == 7, release == 7), said
            assert kept_entries(cluster) == expected
    with Cluster(redis_server, tmp_path / "old", ["n1"], name="old-nodes") as cluster, cluster.client() as client:
        cluster.start(release=releases[7])
        cluster.leader(client)
        assert run(cluster, f"restore {tmp_path / 'by-new'} --timeout 20")[0] == 0
        assert kept_entries(cluster) == untimed
        assert run(cluster, f"backup {tmp_path / 'of-old-nodes'} --timeout 20")[0] == 0


def test_ids_jump_after_every_restore_for_clients_of_both_releases(redis_server, tmp_path, releases):
    with running(redis_server, tmp_path / "issuing") as (cluster, client):
        assert client.ids("known").next(timeout=20) == 1
        assert run(cluster, f"backup {tmp_path / 'file'} --timeout 20")[0] == 0
        issued = {name: client.ids(name).next(timeout=20) for name in ("known", "later")}
    for number in range(2):
        with running(redis_server, tmp_path / f"jumping-{number}") as (cluster, client):
            assert run(cluster, f"restore {tmp_path / 'file'} --timeout 20")[0] == 0
            with releases[7].client(cluster) as old:
                for name, last in issued.items():
                    first = old("client.ids(name).next(timeout=20)", name=name)
                    issued[name] = client.ids(name).next(timeout=20)
                    assert last < first == issued[name] - 1
