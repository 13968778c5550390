"""The production setup with actors, as the manual prints it."""

import re
import shutil
import urllib.request
from contextlib import ExitStack
from ipaddress import ip_address
from urllib.error import HTTPError

import pytest
from cryptography.x509 import IPAddress

import redpaxos
from tests.helpers.inbox import wait_until
from tests.helpers.servers import free_port
from tests.helpers.tls import write_certificate
from tests.project.manual.hosts import Host
from tests.project.manual.pages import ROOT, blocks, table
from tests.project.manual.production import (
    await_agreement,
    connect_application,
    restart_in_turn,
    rotate_password_and_certificate,
    set_cluster_id,
    steps,
)

PAGE = "docs/deployment.md"
SECONDS = 120

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.needs("Linux", "openssl", "redis-server with TLS")]


def printed(words):
    (text,) = [block.text for block in blocks(PAGE) if words in block.text]
    return text


def is_ready(port):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/ready", timeout=SECONDS):
            return True
    except HTTPError as error:
        error.close()
        return False
    except OSError:
        return False


class Site:
    """Two Redis servers, and the manual's six actors on three hosts. The operator works on the first host."""

    def __init__(self, directory, stack):
        self.files = files = shutil.copytree(ROOT / "docs/deploy", directory / "files")
        write_certificate(files / "redis", IPAddress(ip_address("127.0.0.1")))
        shutil.copy(files / "redis.pem", files / "ca.pem")
        self._ports = {}
        servers = {name: self.port_of(name) for name in ("redis-a", "redis-b")}
        # On a busy machine, the TLS handshakes of six processes can take longer than the default timeout.
        addresses = {f"{name}:6379?": f"127.0.0.1:{port}?socket_timeout=30&" for name, port in servers.items()}
        addresses["0.0.0.0"] = "127.0.0.1"
        layout = table(PAGE, "| host | on port 9400")
        self.hosts = [stack.enter_context(Host(directory / name, files, addresses)) for name, *_ in layout]
        self.servers = [
            stack.enter_context(Host(directory / name, files, {"6379": str(port)})) for name, port in servers.items()
        ]
        self.application = stack.enter_context(Host(directory / "application", files, {}))
        self.actors = {}

        self.hosts[0].run(printed("cat > config.toml") + printed("p1 p2 l1"))
        for server in self.servers:
            server.run(printed("aclfile"))
        config = (files / "config.toml").read_text()
        for host, (_, *actors) in zip(self.hosts, layout, strict=True):
            (files / "config.toml").write_text(config.replace(str(self.hosts[0].root), str(host.root)))
            host.run(printed("app.login /etc/redpaxos/login"))
            for actor in actors:
                kind, name = actor.replace("`", "").split()
                self.start(host, name, f"NODE={name} KIND={kind}")
                assert host.services[f"redpaxos@{name}"].args[1:5] == ["actor", "run", kind, name]
        self.await_ready()

    def port_of(self, name):
        while name not in self._ports:
            if (port := free_port()) not in self._ports.values():
                self._ports[name] = port
        return self._ports[name]

    def start(self, host, name, variables):
        first_line, commands = printed("KIND=acceptor").split("\n", 1)
        host.run(f"{first_line} {variables} PORT={self.port_of(name)}\n{commands}")
        self.actors[name] = host

    def start_worker(self, host):
        port = self.port_of("kitchen")
        host.run(printed("worker.conf").replace("9402", str(port)))
        wait_until(lambda: is_ready(port), "the worker is ready", SECONDS)

    def await_ready(self):
        wait_until(lambda: all(is_ready(self.port_of(name)) for name in self.actors), "all actors are ready", SECONDS)


@pytest.fixture
def site(tmp_path, monkeypatch):
    (shop,) = [block.text for block in blocks("docs/tutorial.md") if block.argument == "shop.py"]
    (tmp_path / "shop.py").write_text(shop)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_actors_run_on_three_hosts_as_printed(site, monkeypatch, capfd):
    first, second, third = site.hosts
    monkeypatch.setenv("REDPAXOS_CONFIG", str(third.root / "etc/redpaxos/config.toml"))
    with redpaxos.connect(timeout=SECONDS) as client:
        client.propose({"item": "tea"})
        third.run("export NODE=n3")
        assert "the members are n1,n2,n3" in third.run(printed("$NODE.lost"))
        first.crash()
        client.propose({"item": "cake"})
        assert [entry.value["item"] for entry in client.log(node="l1", needs_quorum=True)] == ["tea", "cake"]
        site.start_worker(second)
        wait_until(lambda: client.consumer("kitchen").status().next_revision == 3, "both are cooked", SECONDS)
    second.run("systemctl stop redpaxos@kitchen")
    assert re.findall(r"cooking (\w+)", capfd.readouterr().out) == ["tea", "cake"]
    assert list((second.root / "var/lib/redpaxos/kitchen").iterdir()) == []
    second.run("systemctl start redpaxos-backup")
    assert len(list(second.root.glob("var/lib/redpaxos-backups/*.backup"))) == 1


def rotate_the_applications_password(site, client):
    """The backups on the actors' hosts use that password too."""
    add, load, install, revoke = (step.replace("n1.", "app.") for step in steps("docs/security.md")[3:])
    site.hosts[0].run(add)
    restart_in_turn(load, site.servers, client, len(site.actors))
    site.application.run(install.replace("/login", "/app.login"))
    for host in site.hosts:
        host.run(install)
    site.hosts[0].run(revoke)
    restart_in_turn(load, site.servers, client, len(site.actors))
    site.hosts[1].run("systemctl start redpaxos-backup")


def replace_the_learner_and_a_proposer(site, client):
    first, second, third = site.hosts
    third.run("\n".join(["export NODE=l1", *printed("$NODE.lost").splitlines()[:3]]))
    site.await_ready()

    site.actors.pop("p2").run("systemctl stop redpaxos@p2")
    first.run(printed("p1 p2 l1").replace("p2", "p3"))
    restart_in_turn(steps("docs/security.md")[4], site.servers, client, len(site.actors))
    site.start(second, "p3", "NODE=p3 KIND=proposer")
    site.await_ready()
    second.run("redpaxos actor retire p2 --timeout 60")
    for name in ("l1", "p3"):
        second.run(f"until redpaxos status --check --node {name}; do sleep 1; done")
        assert [entry.value for entry in client.log(node=name, needs_quorum=True)] == [{"item": "tea"}]


def recover_from_the_loss_of_two_hosts(site):
    _, rescue, create_acl, install_acl, restart_empty, restore = steps("docs/backup.md")
    survivor, *lost = site.hosts
    for host in lost:
        host.crash()
        for directory in list((host.root / "var/lib/redpaxos").iterdir()):
            shutil.rmtree(directory)
            directory.mkdir()
    survivor.run(rescue + create_acl)
    for server in site.servers:
        server.run(install_acl)
    for name, host in site.actors.items():
        host.run(f"export NODE={name}\n{restart_empty}")
    survivor.run(restore)


@pytest.mark.prove
@pytest.mark.timeout(1200)
def test_the_rotations_and_recoveries_work_on_actors_as_printed(site, monkeypatch, capfd, request):
    """The tutorial's worker cooks each order once, through a deploy and a disaster."""
    first = site.hosts[0]
    cooked = []

    def order(client, item):
        def is_cooked():
            cooked.extend(re.findall(r"cooking (\w+)", capfd.readouterr().out))
            return item in cooked

        client.propose({"item": item})
        wait_until(is_cooked, f"{item} is cooked", SECONDS)

    site.application.run(printed("usermod"))
    with connect_application(site.application, first, monkeypatch) as client:
        client.propose({"item": "tea"})
        first_id = set_cluster_id(printed("1i cluster_id"), site.hosts)
        (install,) = steps("docs/security.md", request.node.name)
        options = {"files": site.files, "port": site.port_of("redis-a"), "node_count": 6, "install": install}
        rotate_password_and_certificate(first, site.servers, site.hosts, site.application, client, **options)
        rotate_the_applications_password(site, client)
        replace_the_learner_and_a_proposer(site, client)

        site.start_worker(first)
        order(client, "cake")
        first.run("systemctl restart redpaxos@kitchen")
        order(client, "soup")
        first.run("systemctl stop redpaxos@kitchen")
        await_agreement(client)

    recover_from_the_loss_of_two_hosts(site)
    assert set_cluster_id(printed("1i cluster_id"), site.hosts) != first_id
    site.await_ready()
    first.run("systemctl start redpaxos@kitchen")
    with connect_application(site.application, first, monkeypatch) as client:
        order(client, "bread")
        assert [entry.value["item"] for entry in client.log()] == cooked == ["tea", "cake", "soup", "bread"]
