"""The production setup of docs/deployment.md and the disaster recovery of docs/backup.md, on Redis with TLS."""

import re
import shutil
from contextlib import ExitStack
from ipaddress import ip_address

import pytest
import redis
from cryptography.x509 import IPAddress

import redpaxos
from tests.integration.cluster import eventually
from tests.readme.hosts import Host
from tests.readme.pages import ROOT, blocks
from tests.servers import free_port
from tests.transport.tls import write_certificate

TEST = "test_the_production_setup_and_its_recovery_work_as_printed"


def steps(page):
    return [block.text for block in blocks(page) if block.argument == TEST]


def await_agreement(client):
    """Wait until three nodes have learned the same slots."""

    def agree():
        slots = {report["node"]: report["slots"] for report in client.status() if report.get("slots")}
        return len(slots) == 3 and len(set(slots.values())) == 1

    eventually(agree, 60)


def set_cluster_id(script, nodes):
    status = nodes[0].run("redpaxos status --timeout 10 || true")
    (cluster_id,) = re.findall(r"^cluster id: (\w+)", status, re.MULTILINE)
    for node in nodes:
        node.run(script.replace("ID", cluster_id))
    return cluster_id


def connect_application(application, node, monkeypatch):
    """Give the application a node's files, with its own login."""
    config = (node.root / "etc/redpaxos/config.toml").read_text().replace(str(node.root), str(application.root))
    application.run("mkdir -p /etc/redpaxos; cp ca.pem secret /etc/redpaxos; cp app.login /etc/redpaxos/login")
    (application.root / "etc/redpaxos/config.toml").write_text(config)
    monkeypatch.setenv("REDPAXOS_CONFIG", str(application.root / "etc/redpaxos/config.toml"))
    return redpaxos.connect(timeout=60)


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.needs("Linux", "openssl", "redis-server with TLS")
def test_the_production_setup_and_its_recovery_work_as_printed(tmp_path, monkeypatch):
    """Bootstraps two clusters, and waits 10 s for a quorum that is lost."""
    create_files, configure_redis, bootstrap, set_id = steps("docs/deployment.md")
    rescue, create_acl, install_acl, restart_empty, restore = steps("docs/backup.md")
    files = shutil.copytree(ROOT / "docs/deploy", tmp_path / "files")
    write_certificate(files / "redis", IPAddress(ip_address("127.0.0.1")))
    shutil.copy(files / "redis.pem", files / "ca.pem")

    with ExitStack() as stack:

        def host(name, replacements):
            return stack.enter_context(Host(tmp_path / name, files, replacements))

        ports = {}
        while len(set(ports.values())) < 2:
            ports = {name: free_port() for name in ("redis-a", "redis-b")}
        operator = host("operator", {f"{name}:6379": f"127.0.0.1:{port}" for name, port in ports.items()})
        servers = [host(name, {"6379": str(port)}) for name, port in ports.items()]
        nodes = [host(name, {"NODE=n1": f"NODE={name}"}) for name in ("n1", "n2", "n3")]
        application = host("application", {})

        operator.run(create_files)
        for server in servers:
            server.run(configure_redis)
        config = (files / "config.toml").read_text()
        for node in nodes:
            (files / "config.toml").write_text(config.replace(str(operator.root), str(node.root)))
            node.run(bootstrap)
        with connect_application(application, nodes[0], monkeypatch) as client:
            client.kv.put("colour", "blue")
            await_agreement(client)
        first_id = set_cluster_id(set_id, nodes)

        anonymous = redis.Redis("127.0.0.1", ports["redis-a"], ssl=True, ssl_ca_certs=files / "ca.pem", retry=None)
        with anonymous, pytest.raises(redis.AuthenticationError):
            anonymous.ping()
        nodes[0].run("systemctl start redpaxos-backup")
        assert "verified: keys 1," in nodes[0].run("redpaxos restore --verify-only /var/lib/redpaxos-backups/*")

        with connect_application(application, nodes[0], monkeypatch) as client:
            client.propose("after the daily backup")
            await_agreement(client)
        for node in nodes[1:]:
            node.crash()
            (directory,) = (node.root / "var/lib/redpaxos").iterdir()
            shutil.rmtree(directory)
            directory.mkdir()

        nodes[0].run(rescue)
        operator.run(create_acl)
        for server in servers:
            server.run(install_acl)
        for node in nodes:
            node.run(restart_empty)
        nodes[0].run(restore)
        assert set_cluster_id(set_id, nodes) != first_id

        with connect_application(application, nodes[0], monkeypatch) as client:
            assert client.kv.get("colour").value == b"blue"
            assert client.propose("after the recovery").revision == 2
