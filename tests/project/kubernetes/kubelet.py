"""Run the pods of nodes and workers as local processes, in place of a kubelet and a container runtime.

Each claim is a directory. A pod gets the arguments, variables and secret of its specification, and is ready while its
readiness probe passes. A pod whose image has the tag `broken` never starts. A worker's image is the directory
`images/TAG`. Its liveness probe is only offered to the tests, and restarts nothing.
"""

import base64
import os
import shlex
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import Any, NamedTuple
from urllib.error import HTTPError, URLError

from redpaxos.cli.child_process import die_with
from tests.helpers.pods import environment_of, mount_secret
from tests.helpers.servers import free_port
from tests.project.kubernetes.control_plane import ControlPlane

_POLL_SECONDS = 0.3
NODE, WORKER = "redpaxos", "shop"


class Container(NamedTuple):
    """A pod's process."""

    process: subprocess.Popen[bytes]
    probe_url: str
    liveness_url: str


class Kubelet:
    """Serves one namespace; use it in a `with` statement."""

    def __init__(self, plane: ControlPlane, namespace: str, directory: Path) -> None:
        # The number of ready nodes at each poll.
        self.ready_counts: list[int] = []
        self._plane = plane
        self._path = f"/api/v1/namespaces/{namespace}"
        self._directory = directory
        self._containers: dict[str, Container] = {}
        self._stopped = Event()
        self._pool = ThreadPoolExecutor(1)

    def __enter__(self) -> Kubelet:
        self._running = self._pool.submit(self._run)
        return self

    def __exit__(self, *error: object) -> None:
        self._stopped.set()
        self._pool.shutdown()
        self._running.result()

    def is_live(self, pod: dict[str, Any]) -> bool:
        """Return whether a pod runs, and its liveness probe passes."""
        container = self._containers.get(pod["metadata"]["uid"])
        return container is not None and _passes(container.liveness_url)

    def runs_deleted_pod(self) -> bool:
        """Return whether a process has outlived its pod. With a real kubelet, `kubectl delete` waits for its end."""
        listed = self._plane.request(f"{self._path}/pods")["items"]
        return bool(set(self._containers) - {pod["metadata"]["uid"] for pod in listed})

    def _run(self) -> None:
        try:
            while not self._stopped.wait(_POLL_SECONDS):
                self._poll()
        finally:
            for container in self._containers.values():
                container.process.kill()
                container.process.wait()

    def _poll(self) -> None:
        listed = self._plane.request(f"{self._path}/pods")["items"]
        pods = {pod["metadata"]["uid"]: pod for pod in listed if application_of(pod) in (NODE, WORKER)}
        self.ready_counts.append(sum(is_ready(pod) for pod in listed if application_of(pod) == NODE))
        for uid in self._containers.keys() - pods.keys():
            process = self._containers[uid].process
            process.terminate()
            process.wait()
            del self._containers[uid]
        for uid, pod in pods.items():
            try:
                if uid not in self._containers and not pod["spec"]["containers"][0]["image"].endswith(":broken"):
                    self._containers[uid] = self._start(pod)
                self._report(pod, uid in self._containers and _passes(self._containers[uid].probe_url))
            except HTTPError as error:
                error.close()
                # The pod has changed or is gone, or its claim does not exist yet.
                if error.code not in (404, 409):
                    raise

    def _start(self, pod: dict[str, Any]) -> Container:
        name, (container,) = pod["metadata"]["name"], pod["spec"]["containers"]
        mount = self._directory / pod["metadata"]["uid"]
        self._mount_secrets(pod, mount)
        for variable in container["env"]:
            variable.get("valueFrom", {}).get("fieldRef", {}).pop("apiVersion", None)  # The server adds this default.
        variables = environment_of(container, mount, name)
        if application_of(pod) == NODE:
            claim = self._plane.request(f"{self._path}/persistentvolumeclaims/data-{name}")
            variables["REDPAXOS_DATA_DIR"] = str(self._directory / claim["metadata"]["uid"])
        else:
            variables["PYTHONPATH"] = str(self._directory / "images" / container["image"].rpartition(":")[2])
        # The tests' `kubectl exec` reads this file.
        (self._directory / f"{name}.env").write_text(shlex.join(f"{key}={value}" for key, value in variables.items()))
        address = f"127.0.0.1:{free_port()}"
        arguments = [word.replace("0.0.0.0:9400", address) for word in container["args"]]
        assert arguments != container["args"]
        process = subprocess.Popen(
            [sys.executable, "-m", "redpaxos", *arguments],
            env=variables,
            preexec_fn=die_with(os.getpid()),  # noqa: PLW1509 - two system calls, which take no lock.
        )
        paths = (container[probe]["httpGet"]["path"] for probe in ("readinessProbe", "livenessProbe"))
        return Container(process, *(f"http://{address}{path}" for path in paths))

    def _mount_secrets(self, pod: dict[str, Any], mount: Path) -> None:
        (volume,) = (volume for volume in pod["spec"]["volumes"] if volume["name"] == "secret")
        for source in volume["projected"]["sources"] if "projected" in volume else [volume]:
            name = source["secret"].get("name") or source["secret"]["secretName"]
            data = self._plane.request(f"{self._path}/secrets/{name}")["data"]
            files = {key: base64.b64decode(value).decode() for key, value in data.items()}
            mount_secret({"volumes": [source]}, files, mount)

    def _report(self, pod: dict[str, Any], passes: bool) -> None:
        if pod["status"]["phase"] == "Running" and is_ready(pod) == passes:
            return
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(passes)}]}
        # The version keeps the report from reaching a new pod with the same name.
        body = {"metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]}, "status": status}
        self._plane.request(f"{self._path}/pods/{pod['metadata']['name']}/status", body, "PATCH")


def application_of(pod: dict[str, Any]) -> str:
    """Return the name in a pod's labels."""
    return pod["metadata"].get("labels", {}).get("app.kubernetes.io/name", "")


def is_ready(pod: dict[str, Any]) -> bool:
    """Return whether the API server regards a pod as ready."""
    return any(each["type"] == "Ready" and each["status"] == "True" for each in pod["status"].get("conditions", ()))


def _passes(url: str) -> bool:
    with suppress(URLError, ConnectionError, TimeoutError):
        try:
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30).close()
        except HTTPError as error:
            error.close()
            return False
        return True
    return False
