"""Tell the command of `lock run` how to reach the cluster, through environment variables."""

import ctypes
import os
import re
import shlex
import sys
from urllib.parse import quote

from redpaxos.cli.options import Cluster
from redpaxos.paxos.aliases import ALIASES, with_aliases
from redpaxos.transport.credentials import WithLogin

# The options of a URL that name a file, if its path is relative. In a URL a slash may be written as %2F.
_RELATIVE_FILES = re.compile(r"(?<=[?&])(ssl_(?:ca_certs|ca_path|certfile|keyfile)=)(?!/|%2F|&| |$)", re.IGNORECASE)
# What these files contain may be read only once, or only by this process.
_OPEN_FILES = ("/dev/", "/proc/")
_MFD_CLOEXEC = 1


def environment_of(cluster: Cluster) -> dict[str, str]:
    """Return the environment variables by which a command reaches the same cluster as this process.

    They cover options from any source, and their paths are absolute, because the command may change its directory.
    """
    from redpaxos.config import variable_of

    url = _RELATIVE_FILES.sub(lambda option: f"{option[1]}{quote(os.getcwd())}/", " ".join(cluster.redis))
    variables = {"REDPAXOS_CLUSTER": cluster.name, "REDPAXOS_REDIS": url}
    if cluster.secret:
        variables["REDPAXOS_SECRET_FILE"] = _lasting_file(cluster.secret_file, cluster.secret)
    if cluster.second_secret:
        variables["REDPAXOS_SECOND_SECRET_FILE"] = _lasting_file(cluster.second_secret_file, cluster.second_secret)
    login = cluster.servers
    if isinstance(login, WithLogin):
        sources = {"credentials_file": login.file, "credentials_command": shlex.join(login.command)}
        # Every release reads the aliases. A current name is set only if it is inherited, because it would contradict
        # a script that overrides the alias.
        for name, value in with_aliases(sources).items():
            if name in ALIASES or variable_of(name) in os.environ:
                variables[variable_of(name)] = value
    # The command inherits this variable. It has to name the file that this process has read, from any directory.
    # Without the variable the command reads no configuration file, and is given none.
    if os.environ.get("REDPAXOS_CONFIG") and os.path.isfile(cluster.config_file):
        variables["REDPAXOS_CONFIG"] = os.path.abspath(cluster.config_file)
    return variables


def _lasting_file(given: str, secret: bytes) -> str:
    """Return the path of a file from which the command can read the secret.

    A pipe can be read only once. So a secret that came from one is copied to a file in the memory of this process.
    """
    path = os.path.abspath(given)
    can_be_read_again = os.path.isfile(path) and not path.startswith(_OPEN_FILES)
    # Only Linux has such files in memory. Elsewhere the command gets the path as it is.
    if can_be_read_again or sys.platform != "linux":
        return path
    # Some builds of Python, such as those of conda-forge, have no os.memfd_create().
    file = ctypes.CDLL(None).memfd_create(b"redpaxos-secret", _MFD_CLOEXEC)
    os.write(file, secret)
    # The file stays open for as long as this process runs, and the command opens it by this path.
    return f"/proc/{os.getpid()}/fd/{file}"
