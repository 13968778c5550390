"""Each command that a worker or `consumer` advises works when it is pasted, and repeats no finished job."""

import json
import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from redpaxos import GiveUp, connect
from redpaxos.consumers import tenure
from tests.helpers.cluster import DEADLINE_SECONDS, Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

# A shell would take the consumer for an option, and would split the stream.
NAME = "-till"
PREFIX = "it's a $job"
JOBS = """
import os, redpaxos

def handle(entry):
    if entry.value.startswith("bad") and not os.path.exists("fixed"):
        raise redpaxos.GiveUp("declined")
    if entry.value.startswith("busy") and not os.path.exists("fixed"):
        raise redpaxos.Retry(after=10**10)
    with open("done", "a") as lines:
        lines.write(entry.value + "\\n")
"""


@pytest.fixture
def client(redis_server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("REDPAXOS_CLUSTER", "advice")
    monkeypatch.setenv("REDPAXOS_REDIS", redis_server.unix_url)
    Path("jobs.py").write_text(JOBS)
    with Cluster(redis_server, tmp_path, ["n1"], "advice") as cluster:
        cluster.start()
        with connect(redis_server.unix_url, cluster="advice", timeout=DEADLINE_SECONDS) as client:
            yield client


def shell(line, code=0):
    """Run a line in a shell, and return all that it prints."""
    function = f'redpaxos() {{ {shlex.quote(sys.executable)} -m redpaxos "$@"; }}'
    done = subprocess.run(["sh", "-c", f"{function}; {line}"], capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def work(flags, code=0):
    return shell(f"redpaxos consumer run --handler jobs:handle --no-follow {flags} -- {NAME}", code)


def advised(text, words):
    """Return the first advised command with these words."""
    return next(each for each in re.findall(r"`(redpaxos [^`]+)`", text) if words in each)


def test_following_each_piece_of_advice_repeats_no_finished_job(client, monkeypatch):
    jobs = client.stream(PREFIX)
    flags = f"--prefix {shlex.quote(PREFIX)} --unordered"

    # A parked job is shown, retried by itself, and dropped.
    jobs.append("bad 1", id="order-1")
    jobs.append("good 2", "bad 3")
    log = work(flags, 3)
    assert "has parked entries" in log
    listing = shell(advised(log, "consumer ls"))
    assert re.search(r"an entry of .* is parked at revision 1: .*\n +appended at 20.*Z with the id 'order-1'", listing)
    assert json.loads(shell("redpaxos consumer ls -o json"))["parked"][0]["id"] == "order-1"
    assert json.loads(shell("redpaxos log show --from 1 --limit 1 -o json"))["value"] == "bad 1"
    Path("fixed").touch()
    assert "resumed entries: 1" in shell(advised(log, "--revision 1"))
    work(flags, 3)
    shell(advised(log, "--revision 1"), 3)
    shell(advised(shell(f"redpaxos consumer retry -- {NAME} 3", 3), "--revision 3"))
    Path("fixed").unlink()
    drop = advised(work(flags, 3), "consumer skip")
    shell(drop)
    shell(drop, 3)

    # A long pause is ended, and then dropped.
    jobs.append("busy 4", "good 5")
    for words in ("consumer retry", "consumer skip"):
        work(flags)
        shell(advised(shell("redpaxos status"), words))
    work(flags)
    assert "waits" not in shell("redpaxos status")

    # A worker lacks its options, and then the consumer changes its kind.
    prefix = re.search(r"\((--prefix=.*)\)", work("", 3))[1]
    refusal = work(prefix, 3)
    work(f"{prefix} {re.search(r'pass .*?[(](--[a-z]+)[)]', refusal)[1]}")
    shell(advised(refusal, "consumer convert"))

    # A forced trim overtakes one stream, while another is ahead.
    client.stream(f"{PREFIX}/other").append("bad 6")
    jobs.append("good 7", "good 8")
    work(prefix, 3)
    client.trim(8, force=True)
    shell(advised(shell("redpaxos consumer ls"), "--trimmed"))
    work(prefix)

    # It overtakes all streams, which ends the worker.
    jobs.append("lost 9", "good 10")
    client.trim(10, force=True)
    shell(advised(work(prefix, 3), "--trimmed"))
    work(prefix)

    # A blocked worker is freed by a retry, and then by dropping its parked entries.
    monkeypatch.setattr(tenure, "_KEY_COUNT", 1)
    till = client.consumer(NAME)
    jobs.append("bad 11")
    with ThreadPoolExecutor() as pool:
        pool.submit(till.run, lambda entry: GiveUp, prefix=PREFIX)
        try:
            for words in ("consumer retry", "--all"):
                eventually(lambda: till.status().blocked and till.status().parked != [])
                listing = shell("redpaxos consumer ls")
                assert "drop all parked entries" in listing
                shell(advised(listing, words))
            eventually(lambda: not till.status().blocked)
        finally:
            till.stop()
    work(prefix)
    assert Path("done").read_text().splitlines() == ["good 2", "bad 1", "good 5", "good 7", "good 8", "good 10"]
