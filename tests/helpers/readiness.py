"""Ask real nodes whether they are ready, over HTTP and from the command line."""

from click.testing import CliRunner

from redpaxos.cli import cli
from tests.helpers.cluster import eventually
from tests.helpers.monitored_nodes import ask

HTTP = ("--http", "127.0.0.1:0")


def run(cluster, *words):
    result = CliRunner().invoke(cli, [*words, "--cluster", cluster.name, "--redis", cluster.url])
    return result.exit_code, result.output


def await_ready(cluster, *nodes):
    for node in nodes:
        eventually(lambda node=node: ask(cluster, node, "/ready") == (200, "ok\n"))
