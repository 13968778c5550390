"""Run the services of a Compose file as local processes, behind a fake `docker` command (fake_docker.py).

Each port of a container becomes a free port of the loopback, and its volume and /tmp become temporary directories.
"""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import yaml

from tests.helpers.cluster import eventually
from tests.helpers.servers import RedisServer, free_port

ROOT = Path(__file__).parents[3]
SECONDS = 120


def services_of(stem):
    """Return the services of docker/STEM.yaml, with all that they inherit. Each variable takes its default."""
    text = re.sub(r"\$\{\w+:-(.*?)\}", r"\1", (ROOT / f"docker/{stem}.yaml").read_text())
    services = yaml.safe_load(text.replace("$$", "$"))["services"]
    for name, service in services.items():
        if "extends" in service:
            base = services_of(Path(service["extends"]["file"]).stem)[service["extends"]["service"]]
            environment = base.get("environment", {}) | service.get("environment", {})
            services[name] = base | service | {"environment": environment}
    return services


class LocalCompose(ExitStack):
    """The services of one Compose file. A `with` statement ends their processes."""

    def __init__(self, stem, directory):
        super().__init__()
        self.services = services_of(stem)
        self.servers = {}
        self.processes = {}
        self._directory = directory
        self._ports = defaultdict(free_port)
        self._containers = {}
        self._path = f"{directory}:{sysconfig.get_path('scripts')}:{os.defpath}"

    def up(self, *profiles):
        """Start the services, and wait until they are healthy."""
        names = [name for name, service in self.services.items() if set(service.get("profiles", ())) <= set(profiles)]
        for name in names:
            if self.services[name]["command"][0] == "redis-server":
                self.servers[name] = self.enter_context(RedisServer())
                self._ports[f"{name}:6379"] = self.servers[name].port
                self._containers[name] = {"environment": {"PATH": os.environ["PATH"]}}
        others = [name for name in names if name not in self.servers]
        for name in others:
            self.start(name)
        self._write_docker()
        self.await_health(*others)

    def start(self, name):
        service = self.services[name]
        variables = {key: self._localized(name, value) for key, value in service["environment"].items()}
        variables |= {"PATH": self._path, "REDPAXOS_DATA_DIR": str(self.volume(name))}
        command = [self._localized(name, word) for word in service.get("entrypoint", ["redpaxos"]) + service["command"]]
        check = [self._localized(name, word) for word in service["healthcheck"]["test"][1:]]
        log = self._directory / f"{name}.log"
        self._containers[name] = {"environment": variables, "check": check, "log": str(log)}
        with log.open("w") as output:
            self.processes[name] = subprocess.Popen(
                command, cwd=self._directory, env=variables, stdout=output, stderr=output, start_new_session=True
            )
        self.callback(self.kill, name)

    def kill(self, name):
        process = self.processes[name]
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def await_health(self, *names):
        for name in names:
            check = self._containers[name]["check"]
            eventually(lambda check=check: self._run(check).returncode == 0, SECONDS)

    def volume(self, name):
        return self._directory / name

    def lose_volume(self, name):
        self.kill(name)
        shutil.rmtree(self.volume(name))
        self.start(name)

    def address(self, name, port):
        return f"127.0.0.1:{self._ports[f'{name}:{port}']}"

    def shell(self, line, status=0):
        """Run a line as a user would in the repository's root, and return all that it prints."""
        result = self._run(["sh", "-ec", line])
        assert result.returncode == status, result.stdout
        return result.stdout

    def _run(self, command):
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "timeout": SECONDS}
        return subprocess.run(command, cwd=ROOT, env={"PATH": self._path}, check=False, **options)

    def _localized(self, name, word):
        word = word.replace("/tmp/", f"{self._directory}/{name}-")
        word = re.sub(r"(?<=/dev/tcp/127\.0\.0\.1/)\d+", lambda port: str(self._ports[f"{name}:{port[0]}"]), word)
        word = re.sub(r"0\.0\.0\.0:(\d+)", lambda found: self.address(name, found[1]), word)
        return re.sub(r"(?<=redis://)(\w+):(\d+)", lambda found: self.address(*found.groups()), word)

    def _write_docker(self):
        state = self._directory / "state.json"
        state.write_text(json.dumps({"containers": self._containers, "ports": self._ports}))
        command = shlex.join([sys.executable, "-IS", str(Path(__file__).with_name("fake_docker.py")), str(state)])
        (self._directory / "docker").write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (self._directory / "docker").chmod(0o755)
