"""Tell a command how to reach the cluster, in environment variables that are right from any directory."""

import os
import re
import sys
from urllib.parse import quote

from redpaxos.cli.options import Cluster

# The options of a URL that name a file, if its path is relative. In a URL a slash may be written as %2F.
_RELATIVE_FILES = re.compile(r"(?<=[?&])(ssl_(?:ca_certs|ca_path|certfile|keyfile)=)(?!/|%2F|&| |$)", re.IGNORECASE)
# What these files contain may be read only once, or only by this process.
_OPEN_FILES = ("/dev/", "/proc/")


def environment_of(cluster: Cluster) -> dict[str, str]:
    """Return the variables by which a command reaches the cluster as this process does, however it was told."""
    url = _RELATIVE_FILES.sub(lambda option: f"{option[1]}{quote(os.getcwd())}/", " ".join(cluster.redis))
    variables = {"REDPAXOS_CLUSTER": cluster.name, "REDPAXOS_REDIS": url}
    if cluster.secret:
        variables["REDPAXOS_SECRET_FILE"] = _lasting_file(cluster)
    if os.environ.get("REDPAXOS_CONFIG") and os.path.isfile(cluster.config_file):
        # Otherwise the command reads no configuration file, and its other options stay as they are.
        variables["REDPAXOS_CONFIG"] = os.path.abspath(cluster.config_file)
    return variables


def _lasting_file(cluster: Cluster) -> str:
    """Return the path of a file with the secret. If a pipe had it, the file is in the memory of this process."""
    path = os.path.abspath(cluster.secret_file)
    if sys.platform != "linux" or (os.path.isfile(path) and not path.startswith(_OPEN_FILES)):
        return path
    file = os.memfd_create("redpaxos-secret")
    os.write(file, cluster.secret)
    return f"/proc/{os.getpid()}/fd/{file}"
