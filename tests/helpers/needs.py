"""What a test may need of the machine, beyond Python, make and the basic tools of a shell.

A test says so with `@pytest.mark.needs("java")`, also for the fixtures that it uses. Each name is a program on the
PATH, or one of `ABILITIES`. Where one is missing, the test is skipped with its name before any fixture starts. No test
is skipped in another way, so `-m needs` selects all that a bare machine leaves out.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

from tests.helpers.releases import COMMIT, ROOT
from tests.helpers.servers import find_server

NODE_PATH = os.environ.get("NODE_PATH", str(ROOT / "build/node/node_modules"))
"""Where Node.js finds packages: by default where .ci/run installs them."""


def find_postgresql() -> Path | None:
    """Return the directory of PostgreSQL's server programs: on the PATH, or where Debian puts them."""
    initdb = shutil.which("initdb")
    if initdb is None and shutil.which("pg_ctlcluster"):
        initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    return Path(initdb).resolve().parent if initdb else None


def _succeeds(*command: str) -> bool:
    return is_there(command[0]) and subprocess.run(command, capture_output=True, check=False).returncode == 0


def _has_node_package(name: str) -> bool:
    return _succeeds("env", f"NODE_PATH={NODE_PATH}", "node", "--eval", f"require('{name}')")


def _has_linux_tool(name: str) -> bool:
    return is_there("Linux") and shutil.which(name) is not None


ABILITIES: dict[str, Callable[[], bool]] = {
    "Linux": lambda: sys.platform == "linux",
    **{tool: partial(_has_linux_tool, tool) for tool in ("strace", "unshare")},
    "root": lambda: os.geteuid() == 0,
    # Root in a container often lacks these.
    "mount namespaces": lambda: is_there("mount") and _succeeds("unshare", "--mount", "true"),
    "network namespaces": lambda: os.access("/dev/net/tun", os.W_OK) and _succeeds("unshare", "--net", "true"),
    "user namespaces": lambda: is_there("mount") and _succeeds("unshare", "--map-root-user", "--mount", "true"),
    "node-redis": lambda: _has_node_package("redis"),
    "redis-semaphore": lambda: _has_node_package("redis-semaphore") and _has_node_package("ioredis"),
    # A source archive and a shallow clone lack the commit.
    "previous release": lambda: _succeeds("git", "-C", str(ROOT), "cat-file", "-e", COMMIT),
    "PostgreSQL": lambda: find_postgresql() is not None,
    # benchmarks/peers/install.sh builds this last.
    "the benchmarks' peers": (ROOT / "benchmarks/peers/build/etcd-load").exists,
    # The server in the wheel is built without it.
    "redis-server with TLS": lambda: b"SSL_CTX_new" in Path(find_server()).read_bytes(),
}


@cache
def is_there(need: str) -> bool:
    """Return whether this machine has a program or an ability."""
    return ABILITIES[need]() if need in ABILITIES else shutil.which(need) is not None
