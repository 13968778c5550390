"""Read what real nodes log as JSON and serve over HTTP."""

import json
import re
from contextlib import closing
from http.client import HTTPConnection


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
