"""The commands copy headers, and programs of 0.10.0 get exactly the values."""

import pickle
import subprocess
import sys

import pytest

from tests.helpers.cluster import Cluster
from tests.helpers.readiness import run
from tests.helpers.releases import Release

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

HEADERS = {"type": "a=\x1b[2J\x9b\nb"}
OPTION = "--header", f"type={HEADERS['type']}"


def succeed(cluster, *words):
    code, output = run(cluster, *map(str, words), "--timeout", "60")
    assert code == 0, output
    return output


def run_old(release, cluster, *words):
    where = "--cluster", cluster.name, "--redis", cluster.url, "--timeout", "60"
    command = [*release.prefix, sys.executable, "-m", "redpaxos", *words, *where]
    return subprocess.run(command, capture_output=True, check=False).returncode


def test_headers_are_copied_and_do_not_disturb_older_programs(redis_server, tmp_path):
    release = Release(10, tmp_path / "release")
    (tmp_path / "lines").write_text("2\n3\n")
    with Cluster(redis_server, tmp_path / "main", ("n1",)) as cluster, cluster.client() as client:
        cluster.start()
        for wrong in ("type", "=a", "type=other", "a=" + "x" * 8192):
            code, output = run(cluster, "propose", "0", *OPTION, "--header", wrong)
            assert (code, "--header" in output) == (2, True)
        succeed(cluster, "propose", 1, "--id", "a", "--stream", "s", *OPTION)
        succeed(cluster, "propose", "--lines", tmp_path / "lines", *OPTION)
        lines = succeed(cluster, "log", "show").splitlines()
        assert [line.isprintable() and "headers" in line for line in lines] == [True] * 3
        (tmp_path / "export").write_text(succeed(cluster, "log", "show", "-o", "json"), encoding="utf-8")
        succeed(cluster, "backup", tmp_path / "new")
        assert run_old(release, cluster, "backup", tmp_path / "old") == 0
        with release.client(cluster) as old:
            assert old("[entry.json for entry in client.log()]") == [b"1", b"2", b"3"]
            assert old("client.stream('s').append(1, id='a')[0].is_repeat")
            pickled = pickle.dumps([next(client.log()), next(client.entries())])
            assert old("import pickle; [each.stream for each in pickle.loads(sent)]", sent=pickled) == ["s", "s"]
    for name, words in {"new": ("restore",), "old": ("restore",), "export": ("log", "import")}.items():
        with Cluster(redis_server, tmp_path / f"of-{name}", ("n1",), name) as cluster, cluster.client() as client:
            cluster.start()
            client.end_revision(needs_quorum=True, timeout=60)
            if name == "new":
                assert run_old(release, cluster, "restore", tmp_path / name) != 0
                assert list(client.log()) == []
            succeed(cluster, *words, tmp_path / name)
            assert [(entry.value, entry.headers) for entry in client.log()] == [(n, HEADERS) for n in (1, 2, 3)]
