"""Give a container of the Kubernetes manifests its secret and its environment, in a directory."""

import json
import re
from pathlib import Path
from typing import Any

MOUNT = "/etc/redpaxos"


def client_secret(url: str, secret: str) -> dict[str, str]:
    """Return the files of the production setup, for a server that has only its default user."""
    files = {"credentials_file": f"{MOUNT}/login", "secret_file": f"{MOUNT}/secret"}
    config = {"cluster": "main", "redis": url, **files}
    text = "".join(f"{key} = {json.dumps(value)}\n" for key, value in config.items())
    return {"config.toml": text, "ca.pem": "", "secret": secret, "app.login": "default\nany\n"}


def mount_secret(pod: dict[str, Any], files: dict[str, str], directory: Path) -> None:
    """Write the files that the pod's secret volume selects."""
    (volume,) = (volume["secret"] for volume in pod["volumes"] if "secret" in volume)
    directory.mkdir(parents=True, exist_ok=True)
    for item in volume.get("items", [{"key": key, "path": key} for key in files]):
        (directory / item["path"]).write_text(files[item["key"]].replace(MOUNT, str(directory)))


def environment_of(container: dict[str, Any], directory: Path, pod_name: str = "") -> dict[str, str]:
    """Return the container's variables, with its secret in `directory`. `$(NAME)` must name an earlier variable."""
    assert {"name": "secret", "mountPath": MOUNT, "readOnly": True} in container["volumeMounts"]
    variables: dict[str, str] = {}
    for variable in container["env"]:
        is_name = variable.get("valueFrom") == {"fieldRef": {"fieldPath": "metadata.name"}}
        value = pod_name if is_name else variable["value"].replace(MOUNT, str(directory))
        variables[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
    return variables
