"""Every command that a script in docker/ prints works as printed, on the services of its Compose file."""

import re
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.helpers.cluster import eventually
from tests.project.deploy.local_compose import SECONDS, LocalCompose, services_of

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes, pytest.mark.needs("redis-cli")]


def commands_in(output):
    """Return the indented lines, the Compose commands in backticks, and the make commands after `run`."""
    pattern = r"^  (\S.*)|`(docker compose .*?)`|\brun (make \w+(?: \w+=\w+)*)"
    return ["".join(groups) for groups in re.findall(pattern, output, re.MULTILINE)]


def status_page(output):
    (url,) = re.findall(r"http://\S+", output)
    with build_opener(ProxyHandler({})).open(url, timeout=SECONDS) as response:
        return response.read().decode()


def test_the_commands_of_make_up(tmp_path):
    with LocalCompose("compose", tmp_path) as compose:
        compose.up()
        output = compose.shell("make up")
        assert "redpaxos" in status_page(output)
        publish, logs, lock, make_published = commands_in(output)
        compose.shell(publish)
        eventually(lambda: "mine" in compose.shell(logs), SECONDS)
        assert int(compose.shell(lock)) > 0

        published = commands_in(compose.shell(make_published))
        *others, export = published
        assert [line.replace(" -f docker/publish.yaml", "") for line in others] == [publish, logs, lock]
        assert "mine" in compose.shell(others[1])
        addresses = {}
        for name, service in services_of("publish").items():
            outside, _, inside = service["ports"][0].rpartition(":")
            addresses[outside] = compose.address(name, inside)
        export = re.sub(r"(?<=redis://)[\w.:]+", lambda found: addresses[found[0]], export)
        assert "mine" in compose.shell(f"{export}; redpaxos log show")

        compose.lose_volume("n3")
        logs, replace = commands_in(compose.shell("make up", status=2))
        eventually(lambda: "replace" in compose.shell(logs.replace("SERVICE", "n3")), SECONDS)
        compose.shell(replace.replace("NAME", "n3"))
        compose.await_health("n1", "n2", "n3", "port")


def test_the_commands_of_make_actors(tmp_path):
    (tmp_path / "pip.conf").touch()
    with LocalCompose("actors", tmp_path) as compose:
        compose.up()
        (with_mirror,) = commands_in(compose.shell("BEHIND_MIRROR=1 make actors", status=2))
        output = compose.shell("BEHIND_MIRROR=1 " + with_mirror.replace("FILE", str(tmp_path / "pip.conf")))
        assert "redpaxos" in status_page(output)
        publish, show = commands_in(output)
        compose.shell(publish)
        eventually(lambda: "blue" in compose.shell(show), SECONDS)

        compose.kill("l1")
        (logs,) = commands_in(compose.shell("make actors", status=2))
        assert "l1" in compose.shell(logs.replace("SERVICE", "l1"))
