"""Change the members of a real cluster from the command line, while clients write."""

import json
from contextlib import contextmanager

from click.testing import CliRunner

from redpaxos.cli import cli
from tests.helpers.cluster import eventually
from tests.helpers.load import Load, working

WAITS, REJOINS = ("--waits",), ("--rejoins",)
FIVE = ("n1", "n2", "n3", "n4", "n5")


def run(cluster, line):
    result = CliRunner().invoke(cli, [*line.split(), "--cluster", cluster.name, "--redis", cluster.url])
    # A command that succeeds may say on standard error what it has waited for.
    return result.exit_code, (result.output if result.exit_code else result.stdout).strip()


def refusal(cluster, line):
    code, output = run(cluster, line)
    assert code == 3, output
    return output


def listed(cluster):
    code, output = run(cluster, "member list -o json")
    assert code == 0, output
    return json.loads(output)


def await_voters(cluster, number):
    eventually(
        lambda: (found := listed(cluster))["number"] == number and {*found["states"].values()} == {"leads", "votes"}
    )


def lose_disk(cluster, node):
    """Kill a node, move its directory away, and return the new path."""
    cluster.kill(node)
    return (cluster.directory / node).rename(cluster.directory / f"lost-{len(list(cluster.directory.iterdir()))}")


@contextmanager
def loaded(cluster):
    """Write to the cluster in the background, and afterwards assert that no write or decree was lost."""
    with cluster.client() as client:
        eventually(lambda: client.decide("colour", "green"))
        load = Load(client)
        with working(load.propose, load.add) as await_more:
            await_more(3)
            yield client, await_more
            await_more(3)
        load.require_nothing_lost(cluster)
        assert client.decide("colour", "red", timeout=20).value == "green"
