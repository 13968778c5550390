"""The steps of the production setup that its tests with nodes and with actors share."""

import re

import pytest
import redis

import redpaxos
from redpaxos.admin.report import read_reports
from tests.helpers.cluster import eventually
from tests.project.manual.pages import blocks

TEST = "test_the_production_setup_and_its_recovery_work_as_printed"


def steps(page, test=TEST):
    return [block.text for block in blocks(page) if block.argument == test]


def await_agreement(client):
    """Wait until three replicas have learned the same slots."""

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
    """Connect with the variables of the application's host, and with a node's current cluster name and ID."""
    config = (node.root / "etc/redpaxos/config.toml").read_text().replace(str(node.root), str(application.root))
    (application.root / "etc/redpaxos/config.toml").write_text(config)
    for line in application.run("env | grep ^REDPAXOS_").splitlines():
        monkeypatch.setenv(*line.split("=", 1))
    return redpaxos.connect(timeout=60)


def restart_in_turn(script, servers, client, node_count):
    """Restart one Redis server at a time. Every node must reconnect to it, and the cluster must take writes."""

    def is_connected():
        reports = read_reports(client.status())
        states = [server.state for report in reports for server in report.servers]
        return len(states) == 2 * node_count and "unreachable" not in states

    for server in servers:
        server.run(script)
        client.kv.put("colour", "blue")
        eventually(is_connected, 60)


def rotate_password_and_certificate(
    operator, servers, nodes, application, client, *, files, port, node_count=3, install=None
):
    """`nodes` are hosts, which run `node_count` processes. `install` replaces the step that installs a password."""
    trust_both, install_certificate, trust_new, add, load, install_for_node, revoke = steps("docs/security.md")

    def log_in(login):
        username, password = login.split()
        options = {"ssl": True, "ssl_ca_certs": application.root / "etc/redpaxos/ca.pem", "retry": None}
        with redis.Redis("127.0.0.1", port, username=username, password=password, **options) as server:
            server.publish("redpaxos:heartbeat:test", "")

    old_login = (files / "n1.login").read_text()
    operator.run(add)
    restart_in_turn(load, servers, client, node_count)
    log_in(old_login)
    nodes[0].run(install or install_for_node)
    operator.run(revoke)
    restart_in_turn(load, servers, client, node_count)
    with pytest.raises(redis.AuthenticationError):
        log_in(old_login)

    operator.run(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=new -addext subjectAltName=IP:127.0.0.1"
        " -keyout redis.key -out redis.pem; cp redis.pem new-ca.pem"
    )
    for host in (*nodes, application):
        host.run(trust_both)
    restart_in_turn(install_certificate, servers, client, node_count)
    for host in (*nodes, application):
        host.run(trust_new)
    log_in((files / "n1.login").read_text())
