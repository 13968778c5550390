"""The production setup with actors, as the manual prints it."""

import shutil
import urllib.request
from contextlib import ExitStack
from ipaddress import ip_address

import pytest
from cryptography.x509 import IPAddress

import redpaxos
from tests.helpers.inbox import wait_until
from tests.helpers.servers import free_port
from tests.helpers.tls import write_certificate
from tests.project.manual.hosts import Host
from tests.project.manual.pages import ROOT, blocks, table

PAGE = "docs/deployment.md"
SECONDS = 120


def printed(words):
    (text,) = [block.text for block in blocks(PAGE) if words in block.text]
    return text


def is_ready(port):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/ready", timeout=SECONDS):
            return True
    except OSError:
        return False


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.timeout(600)
@pytest.mark.needs("Linux", "openssl", "redis-server with TLS")
def test_the_actors_run_on_three_hosts_as_printed(tmp_path, monkeypatch):
    files = shutil.copytree(ROOT / "docs/deploy", tmp_path / "files")
    write_certificate(files / "redis", IPAddress(ip_address("127.0.0.1")))
    shutil.copy(files / "redis.pem", files / "ca.pem")
    ports = set()
    while len(ports) < 8:
        ports.add(free_port())
    servers = {f"redis-{letter}": ports.pop() for letter in "ab"}
    # On a busy machine, the TLS handshakes of six processes can take longer than the default timeout.
    addresses = {f"{name}:6379?": f"127.0.0.1:{port}?socket_timeout=30&" for name, port in servers.items()}
    addresses["0.0.0.0"] = "127.0.0.1"
    layout = table(PAGE, "| host | on port 9400")

    with ExitStack() as stack:
        hosts = {name: stack.enter_context(Host(tmp_path / name, files, addresses)) for name, *_ in layout}
        first, second, third = hosts.values()
        first.run(printed("cat > config.toml") + printed("p1 p2 l1 > users.acl"))
        for name, port in servers.items():
            stack.enter_context(Host(tmp_path / name, files, {"6379": str(port)})).run(printed("aclfile"))
        config = (files / "config.toml").read_text()
        _, start = printed("KIND=acceptor").split("\n", 1)
        unused = iter(ports)
        for host, (_, *actors) in zip(hosts.values(), layout, strict=True):
            (files / "config.toml").write_text(config.replace(str(first.root), str(host.root)))
            host.run(printed("app.login /etc/redpaxos/login"))
            for actor in actors:
                kind, name = actor.replace("`", "").split()
                host.run(f"export NODE={name} KIND={kind} PORT={next(unused)}\n{start}")
                assert host.services[f"redpaxos@{name}"].args[1:5] == ["actor", "run", kind, name]
        wait_until(lambda: all(map(is_ready, ports)), "all actors are ready", SECONDS)

        monkeypatch.setenv("REDPAXOS_CONFIG", str(third.root / "etc/redpaxos/config.toml"))
        client = stack.enter_context(redpaxos.connect(timeout=SECONDS))
        client.propose("blue")
        third.run("export NODE=n3")
        assert "the members are n1,n2,n3" in third.run(printed("$NODE.lost"))
        first.crash()
        client.propose("red")
        assert [entry.value for entry in client.log(node="l1", needs_quorum=True)] == ["blue", "red"]
        second.run("systemctl start redpaxos-backup")
        assert len(list(second.root.glob("var/lib/redpaxos-backups/*.backup"))) == 1
