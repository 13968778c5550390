"""Run the manual's shell blocks on simulated hosts, each of which is a directory.

Absolute paths move into that directory, users become the current user, and addresses move to the loopback. In place of
systemd, the host starts the command of the installed unit. Everything else runs as printed.
"""

import configparser
import os
import re
import shlex
import subprocess
import sysconfig
from pathlib import Path
from string import Template

from redpaxos.cli.child_process import die_with
from tests.helpers.cluster import eventually
from tests.helpers.servers import find_server

# systemctl prints its arguments, and waits until the host has acted on them.
_PRELUDE = """set -eu
systemctl() { echo "systemctl $*"; read -r _; }
useradd() { :; }
groupadd() { :; }
usermod() { echo "usermod $*"; }
"""
_DEADLINE_SECONDS = 60


class Host:
    """One host; use it in a `with` statement."""

    def __init__(self, root: Path, directory: Path, replacements: dict[str, str]) -> None:
        """Commands run in `directory`. All hosts share it, which stands for copying files."""
        self.root = root
        self.services: dict[str, subprocess.Popen[bytes]] = {}
        self._directory = directory
        self._exports: list[str] = []
        self._replacements = replacements | {
            **{path: f"{root}{path}" for path in ("/etc/", "/var/lib/")},
            "%S": f"{root}/var/lib",
            "/opt/redpaxos/bin": sysconfig.get_path("scripts"),
            "-o redpaxos": f"-o {os.getuid()}",
            "-o kitchen": f"-o {os.getuid()}",
            "-o redis": f"-o {os.getuid()}",
            "-g redpaxos": f"-g {os.getgid()}",
            "bind *": "bind 127.0.0.1",
        }
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("REDPAXOS_")}
        for path in ("etc/cron.d", "etc/redis", "etc/systemd/system", "var/lib/prometheus/node-exporter"):
            (root / path).mkdir(parents=True)

    def __enter__(self) -> Host:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        """A failed service is not restarted, so name it as the likely cause of an error."""
        failed = {unit: process.returncode for unit, process in self.services.items() if process.poll()}
        self.crash()
        assert not (error and failed), f"services on {self.root.name} have exited with these codes: {failed}"

    def crash(self) -> None:
        """Kill all services."""
        while self.services:
            _, process = self.services.popitem()
            process.kill()
            process.wait()

    def run(self, script: str) -> str:
        """Run a script that must succeed, and return its output. Its exports apply to later scripts."""
        script = self._localized(script)
        command = ["bash", "-c", "\n".join([_PRELUDE, *self._exports, script])]
        self._exports += re.findall(r"^export .*", script, re.MULTILINE)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        output = ""
        with subprocess.Popen(command, cwd=self._directory, env=self._environment, text=True, **pipes) as shell:
            for line in shell.stdout:
                output += line
                if line.startswith("systemctl "):
                    self._systemctl(*(word for word in line.split()[1:] if word != "--now"))
                    print(file=shell.stdin, flush=True)
        assert shell.returncode == 0, f"{script}\n{output}"
        return output

    def _localized(self, text: str) -> str:
        pattern = "|".join(map(re.escape, self._replacements))
        return re.sub(pattern, lambda found: self._replacements[found[0]], text)

    def _systemctl(self, verb: str, *units: str) -> None:
        assert verb in ("enable", "start", "restart", "stop")
        for unit in units:
            if verb in ("restart", "stop") and unit in self.services:
                self.services[unit].terminate()
                assert self.services[unit].wait(_DEADLINE_SECONDS) == 0
                del self.services[unit]
            if unit.endswith(".timer"):
                assert (self.root / "etc/systemd/system" / unit).exists()
            elif unit == "redis-server" and verb != "stop":
                self._start_redis()
            elif verb != "stop":
                self._start_unit(unit)

    def _start_redis(self) -> None:
        log = self.root / "redis.log"
        log.write_text("")
        options = ["--dir", str(self.root), "--logfile", str(log)]
        process = self._spawn("redis-server", [find_server(), str(self.root / "etc/redis/redis.conf"), *options])
        eventually(lambda: process.poll() is not None or "Ready to accept" in log.read_text(), _DEADLINE_SECONDS)
        assert process.poll() is None, log.read_text()

    def _start_unit(self, unit: str) -> None:
        template, at, instance = unit.partition("@")
        folder = self.root / "etc/systemd/system"
        # A drop-in repeats ExecStart, and the last value counts.
        parser = configparser.ConfigParser(interpolation=None, strict=False)
        for file in (folder / f"{template}{at}.service", *folder.glob(f"{unit}.service.d/*.conf")):
            parser.read_string(file.read_text().replace("%i", instance))
        service = parser["Service"]
        variables = dict(word.split("=", 1) for word in self._localized(service.get("Environment", "")).split())
        if "EnvironmentFile" in service:
            lines = Path(self._localized(service["EnvironmentFile"])).read_text().splitlines()
            variables |= dict(line.split("=", 1) for line in lines)
        command = Template(self._localized(service["ExecStart"])).safe_substitute(variables)
        (self.root / "var/lib" / service["StateDirectory"]).mkdir(parents=True, exist_ok=True)
        process = self._spawn(unit, shlex.split(command), **variables)
        if service.get("Type") == "oneshot":
            assert process.wait() == 0

    def _spawn(self, unit: str, command: list[str], **variables: str) -> subprocess.Popen[bytes]:
        self.services[unit] = subprocess.Popen(
            command,
            env=self._environment | variables,
            stdin=subprocess.DEVNULL,
            preexec_fn=die_with(os.getpid()),  # noqa: PLW1509 - two system calls, which take no lock.
        )
        return self.services[unit]
