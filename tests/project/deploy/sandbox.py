"""A private copy of the Docker files, in which `make containers` can run the commands that a user would.

The copy has its own names for projects and images, and its own ports. So even `docker compose down --volumes` cannot
reach a user's cluster.
"""

import json
import os
import re
import secrets
import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).parents[3]
# These variables could select a user's project or change its services. Those of make carry its caller's arguments.
_IGNORED_VARIABLE = re.compile(r"COMPOSE_.*|MAKE.*|PUBLISH|PORT_PASSWORD|P\d_NAME")
_COMMAND_SECONDS = 900


class CheckError(Exception):
    """A command has failed, or its result is wrong."""


def _free_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Sandbox:
    """The copy, in an empty directory. `name` is that of its image, and the prefix of its other names."""

    def __init__(self, directory):
        self.directory = directory
        self.name = f"redpaxos-test-{secrets.token_hex(4)}"
        self.ports = dict(zip((6391, 6392, 6380), _free_ports(3), strict=True))
        self.environment = {name: value for name, value in os.environ.items() if not _IGNORED_VARIABLE.fullmatch(name)}
        context = re.findall(r"^!(.+)", (ROOT / ".dockerignore").read_text(), re.MULTILINE)
        ignore = shutil.ignore_patterns("__pycache__", ".env")
        for name in (*context, ".dockerignore", "Makefile", "docker"):
            if (ROOT / name).is_dir():
                # The Compose files are rewritten below, which would change the target of a link.
                shutil.copytree(ROOT / name, directory / name, symlinks=name != "docker", ignore=ignore)
            else:
                shutil.copy(ROOT / name, directory)
        for file in directory.glob("docker/*.yaml"):
            file.write_text(self._localized(file.read_text()))
        if self.environment.get("PIP_CONF"):
            self.environment["PIP_CONF"] = os.path.abspath(self.environment["PIP_CONF"])

    def _localized(self, text):
        for fixed, free in self.ports.items():
            text = text.replace(f"127.0.0.1:{fixed}:", f"127.0.0.1:{free}:")
        # The rest of a name is kept, so redpaxos becomes NAME, and shop becomes NAME-shop.
        text = re.sub(r"^(name:| +image:) (?!redpaxos|\$)", r"\1 redpaxos-", text, flags=re.MULTILINE)
        text = re.sub(r"^(name:| +image:|FROM) redpaxos", rf"\1 {self.name}", text, flags=re.MULTILINE)
        return re.sub(r"REDPAXOS_CLUSTER_ID: .*", 'REDPAXOS_CLUSTER_ID: ""', text)

    def printed(self, words):
        """Return the one block of docs/compose.md that has these words, with the names of this copy."""
        page = (ROOT / "docs/compose.md").read_text(encoding="utf-8")
        (block,) = [text for text in re.findall(r"```\w+\n(.*?)```", page, re.DOTALL) if words in text]
        return self._localized(block)

    def run(self, script):
        """Run a shell script that must succeed, and return its standard output."""
        result = subprocess.run(
            ["sh", "-ec", script],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_COMMAND_SECONDS,
            check=False,
        )
        if result.returncode:
            raise CheckError(f"`{script.strip()}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
        return result.stdout

    def configuration(self, *files):
        """Return Compose files as Docker merges them. Raise CheckError if an edit makes them reach beyond this copy."""
        found = json.loads(self.run(f"docker compose -f {' -f '.join(files)} config --format json"))
        names = [each["name"] for each in (found, *found["volumes"].values(), *found["networks"].values())]
        for service in found["services"].values():
            if "build" in service:
                names += [service.get("image", found["name"]), *service["build"].get("tags", ())]
        foreign = [name for name in names if not name.startswith(self.name)]
        foreign += [f"the device of {name}" for name, volume in found["volumes"].items() if "driver_opts" in volume]
        for service in found["services"].values():
            foreign += [mount["source"] for mount in service.get("volumes", ()) if mount["type"] == "bind"]
            servers = service.get("environment", {}).get("REDPAXOS_REDIS", "").split()
            if not {f"redis://{name}:6379" for name in found["services"]}.issuperset(servers):
                foreign.append("another Redis server")
        if foreign:
            raise CheckError(f"{files[-1]} uses {foreign[0]}, which may be yours; run the test in a clean checkout")
        return found
