"""Real nodes pack what the manual's ways of publishing send, and every kind of reader gets it back."""

import subprocess
import sys
from itertools import islice

import pytest

from redpaxos.errors import ConfigurationError
from redpaxos.paxos.consensus import log_proposer
from redpaxos.rpc import selection_reader
from redpaxos.testing import LocalCluster
from tests.helpers.packs import burst

VALUES = burst("an", 600)
# Python then fails to import the module, as if it had been built without it.
WITHOUT_ZSTD = "import sys; sys.modules['_zstd'] = sys.modules['compression.zstd'] = None\n"


@pytest.fixture
def client():
    with LocalCluster("memory", members=["n1"]) as nodes:
        connected = nodes.connect(timeout=60)
        # The first slot of a log sets its release, and is never packed.
        connected.kv.put("key", "value")
        yield connected


def counted(monkeypatch, module, name):
    """Return a list that gets the argument of each call of a function."""
    calls, function = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda argument: calls.append(argument) or function(argument))
    return calls


WAYS = {
    "a chain": lambda client: client.propose_each(
        [
            {"value": value, "id": f"id{number}", "stream": f"order/{number % 7}", "headers": {"n": str(number)}}
            for number, value in enumerate(VALUES)
        ]
    ),
    "a list": lambda client: client.append_to_streams({"order/1": VALUES[:300], "order/2": VALUES[300:]}),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_burst_is_packed_and_reaches_readers_packed(client, monkeypatch, way):
    batches = counted(monkeypatch, log_proposer, "pack")
    pages = counted(monkeypatch, selection_reader, "unpacked")
    WAYS[way](client)
    entries = list(client.log())
    assert [entry.value for entry in entries] == VALUES
    assert batches
    assert any(page.slots for page in pages)
    assert list(client.log(prefix="order/")) == list(islice(client.log(follow=True), len(VALUES))) == entries
    assert list(client.log(100, limit=3)) == entries[99:102]
    assert list(client.stream("order/1").read()) == [entry for entry in entries if entry.stream == "order/1"]


def test_without_zstd_a_client_writes_but_says_why_it_cannot_read_the_log_or_run_a_worker(client, monkeypatch):
    monkeypatch.setitem(sys.modules, "compression.zstd", None)
    assert client.propose("tea", stream="orders").revision == 1
    assert [entry.value for entry in client.stream("orders").read()] == ["tea"]
    with pytest.raises(ConfigurationError, match=r"reading the log needs the module compression\.zstd"):
        list(client.log())
    with pytest.raises(ConfigurationError, match=r"a worker needs the module compression\.zstd"):
        client.consumer("kitchen").run(print, follow=False)


@pytest.mark.slow
@pytest.mark.parametrize("words", [("node", "run", "n1"), ("actor", "run", "acceptor", "n1")])
def test_without_zstd_a_node_refuses_to_start_before_it_opens_a_store(tmp_path, words):
    program = WITHOUT_ZSTD + "from redpaxos.__main__ import main; sys.exit(main())"
    options = "--cluster", "test", "--members", "n1", "--redis", f"unix://{tmp_path}/none.sock"
    command = [sys.executable, "-c", program, *words, *options]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode
    assert "a node needs the module compression.zstd" in done.stderr
    assert "Traceback" not in done.stderr
    assert not list(tmp_path.rglob("*.sqlite3*"))
