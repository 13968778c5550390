"""Read what real nodes log as JSON and serve over HTTP."""

import json
import re
from contextlib import closing
from http.client import HTTPConnection


def logged(cluster, node):
    return [json.loads(line) for line in cluster.log(node).read_text().split("\n")[:-1] if line.startswith("{")]


def ask(cluster, node, path, method="GET"):
    found = re.search(r"serves http://([\d.:]+)/", cluster.log(node).read_text())
    assert found
    with closing(HTTPConnection(found[1], timeout=20)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read().decode()
