"""Read what real nodes log as JSON and serve over HTTP."""

import json
import re
from contextlib import closing
from http.client import HTTPConnection

from prometheus_client.parser import text_string_to_metric_families


def logged(cluster, node):
    return [json.loads(line) for line in cluster.log(node).read_text().split("\n")[:-1] if line.startswith("{")]


def address_of(cluster, node):
    found = re.search(r"serves http://([\d.:]+)/", cluster.log(node).read_text())
    assert found
    return found[1]


def ask(cluster, node, path, method="GET"):
    with closing(HTTPConnection(address_of(cluster, node), timeout=20)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read().decode()


def metric(cluster, node, name, **labels):
    """Return the sum of a metric's series that have these labels."""
    families = text_string_to_metric_families(ask(cluster, node, "/metrics")[1])
    samples = [sample for family in families for sample in family.samples if sample.name == f"redpaxos_{name}"]
    return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())
