"""The HTTP port has no authentication, so no route shows a value, or a text that may quote one."""

import json

import pytest

from redpaxos.admin.overview import Observer
from redpaxos.once import once
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.monitored_nodes import ask

ADDRESS = "ann@example.org"
ROUTES = ("/", "/overview", "/metrics", "/ready", "/live", "/other")


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_no_route_shows_the_error_of_a_handler_or_the_arguments_of_a_job(redis_server, tmp_path, monkeypatch):
    monkeypatch.setenv("REDPAXOS_HTTP", "127.0.0.1:0")
    with Cluster(redis_server, tmp_path) as cluster, cluster.client() as client:
        cluster.start_and_settle(client)
        client.kv.put("contact", ADDRESS, timeout=60)
        (entry,) = client.stream("signup/17").append({"age": ADDRESS}, timeout=60)
        row = json.dumps({"stream": "signup/17", "revision": entry.revision, "detail": "ValueError"}).strip("{}")
        consumer = client.consumer("crm")
        consumer.run(lambda entry: int(entry.value["age"]), prefix="signup/", attempts=1, follow=False)

        def shows_both(node):
            status, text = ask(cluster, node, "/overview")
            return status == 200 and row in text and json.dumps("once/…") in text

        @once(client, key="welcome/{user}", keep=60)
        def welcome(user: str) -> None:
            for node in MEMBERS:
                eventually(lambda node=node: shows_both(node))
                assert [route for route in ROUTES if user in ask(cluster, node, route)[1]] == []

        welcome(ADDRESS)
        assert ADDRESS in consumer.status(timeout=60).parked[0].error


@pytest.mark.parametrize("shows_values", [False, True])
def test_only_a_reader_with_credentials_sees_why_a_class_is_impaired(redpaxos_cluster, monkeypatch, shows_values):
    problem = f"rejects its calls, because field 'owner' cannot be loaded (ValueError: {ADDRESS})"
    reports = [report | {"classes": {"bank": problem}} for report in redpaxos_cluster.status(timeout=60)]
    monkeypatch.setattr(type(redpaxos_cluster), "reports", lambda *_, **__: reports)
    overview = Observer("test", shows_values=shows_values).overview(redpaxos_cluster)
    assert any("class" in warning for warning in overview["warnings"])
    assert (ADDRESS in json.dumps(overview)) == shows_values


@pytest.mark.parametrize(("shows_values", "name"), [(False, "once/…"), (True, f"once/welcome/{ADDRESS}")])
def test_only_a_reader_with_credentials_sees_the_key_of_a_job(redpaxos_cluster, shows_values, name):
    with redpaxos_cluster.lock(f"once/welcome/{ADDRESS}") as lock:
        table = Observer("test", shows_values=shows_values).lock_table([(lock.name, lock.claims())])
    assert [row[0] for row in table["rows"]] == [name]
