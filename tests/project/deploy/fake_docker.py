"""The `docker` command for the processes of local_compose.py: fake_docker.py STATE_FILE ARGUMENT...

It builds and starts nothing, and fails for a command, file, service or port that it does not know.
"""

import json
import os
import subprocess
import sys
from pathlib import Path


def redis_cli(service, arguments, ports):
    """Return the command for the local port that stands for the address in the arguments."""
    address = {"-h": service, "-p": "6379"}
    while arguments[0] in address:
        option, value, *arguments = arguments
        address[option] = value
    return ["redis-cli", "-h", "127.0.0.1", "-p", str(ports[":".join(address.values())]), *arguments]


def run(arguments, containers, ports):
    """Return the output of a command."""
    match arguments:
        case ["compose", "-f", file, *rest] if Path(file).is_file():
            return run(["compose", *rest], containers, ports)
        case ["version", *_] | ["compose", "version", "--short"]:
            return "2.29.1\n"
        case ["compose", "build"]:
            if "BEHIND_MIRROR" in os.environ and "REDPAXOS_PIP_SECRET" not in os.environ:
                sys.exit("no package index")
            return ""
        case ["compose", "up", "--detach", *_]:
            return ""
        case ["compose", "up", "--wait"]:
            for name, container in containers.items():
                if subprocess.run(container.get("check", ["true"]), capture_output=True, check=False).returncode:
                    sys.exit(f"{name} is unhealthy")
            return ""
        case ["compose", "port", service, port]:
            return f"127.0.0.1:{ports[f'{service}:{port}']}\n"
        case ["compose", "logs", service]:
            return Path(containers[service]["log"]).read_text()
        case ["compose", "exec", "-T", service, program, *rest] | ["compose", "exec", service, program, *rest]:
            command = redis_cli(service, rest, ports) if program == "redis-cli" else [program, *rest]
            return subprocess.check_output(command, env=containers[service]["environment"], text=True)
        case _:
            sys.exit(f"unknown command: {arguments}")


if __name__ == "__main__":
    sys.stdout.write(run(sys.argv[2:], **json.loads(Path(sys.argv[1]).read_text())))
