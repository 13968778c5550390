"""A real etcd, API server and controller manager from conda-forge, which listen only on 127.0.0.1."""

import json
import os
import secrets
import shutil
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from cryptography.x509 import IPAddress

from redpaxos.cli.child_process import die_with
from tests.helpers.cluster import eventually
from tests.helpers.servers import free_port
from tests.helpers.tls import write_certificate

DEADLINE_SECONDS = 240
_PREFIX = Path(__file__).parents[3] / "build/kubernetes"
_PROGRAMS = _PREFIX / "bin"
_PACKAGES = ("kubernetes-server", "kubernetes-client", "etcd")
_CONTROLLERS = "statefulset,deployment,replicaset,disruption,serviceaccount,pvc-protection,garbagecollector"


def install() -> None:
    """Install the programs in build/kubernetes, unless they are there."""
    if all((_PROGRAMS / name).exists() for name in ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")):
        return
    assert shutil.which("micromamba"), "the Kubernetes tests install their programs with micromamba: put it on the PATH"
    shutil.rmtree(_PREFIX, ignore_errors=True)
    options = ["--quiet", "--yes", "--prefix", str(_PREFIX), "--override-channels", "--channel", "conda-forge"]
    subprocess.run(["micromamba", "create", *options, *_PACKAGES], check=True)


class ControlPlane:
    """The address of an API server, and an administrator's credentials for it."""

    def __init__(self, directory: Path) -> None:
        self.port = free_port()
        self.token = secrets.token_hex(16)
        self._directory = directory
        write_certificate(directory / "api", IPAddress(ip_address("127.0.0.1")))
        context = ssl.create_default_context(cafile=directory / "api.pem")
        handlers = (urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
        self._opener = urllib.request.build_opener(*handlers)

    def request(self, path: str, body: Any = None, method: str = "GET") -> Any:
        """Send a request, and return the JSON response. A PATCH is a merge patch."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        request = urllib.request.Request(
            f"https://127.0.0.1:{self.port}{path}",
            None if body is None else json.dumps(body).encode(),
            {"Authorization": f"Bearer {self.token}", "Content-Type": content_type},
            method=method,
        )
        with self._opener.open(request, timeout=DEADLINE_SECONDS) as response:
            return json.load(response)

    def has(self, path: str) -> bool:
        """Return whether the server is up and has this object."""
        try:
            self.request(path)
        except OSError as error:
            getattr(error, "close", lambda: None)()  # An HTTPError holds its response.
            return False
        return True

    def environment(self, namespace: str) -> dict[str, str]:
        """Return an environment in which kubectl knows only this server, and works in this namespace."""
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": f"{self._directory}/api.pem"}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
            "current-context": "test",
        }
        file = self._directory / f"{namespace}.kubeconfig"
        file.write_text(json.dumps(config))
        return {"KUBECONFIG": str(file), "HOME": str(self._directory), "PATH": f"{_PROGRAMS}:{os.environ['PATH']}"}


@contextmanager
def control_plane(directory: Path) -> Iterator[ControlPlane]:
    """Run a control plane, with its data and logs in a directory. It has no scheduler and no nodes."""
    install()
    plane = ControlPlane(directory)
    environment = plane.environment("default")
    (directory / "tokens.csv").write_text(f"{plane.token},admin,admin,system:masters\n")
    with ExitStack() as stack:

        def start(program: str, **options: object) -> subprocess.Popen[bytes]:
            flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
            process = subprocess.Popen(
                [_PROGRAMS / program, *flags],
                cwd=directory,
                env=environment,
                stdout=stack.enter_context((directory / f"{program}.log").open("wb")),
                stderr=subprocess.STDOUT,
                preexec_fn=die_with(os.getpid()),  # noqa: PLW1509 - two system calls, which take no lock.
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        def await_object(path: str, process: subprocess.Popen[bytes]) -> None:
            eventually(lambda: process.poll() is not None or plane.has(path), DEADLINE_SECONDS)
            assert process.poll() is None, f"{process.args} has ended: see its log in {directory}"

        clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        start(
            "etcd",
            listen_client_urls=clients,
            advertise_client_urls=clients,
            listen_peer_urls=peers,
            initial_advertise_peer_urls=peers,
            initial_cluster=f"default={peers}",
        )
        server = start(
            "kube-apiserver",
            etcd_servers=clients,
            bind_address="127.0.0.1",
            advertise_address="127.0.0.1",
            secure_port=plane.port,
            endpoint_reconciler_type="none",  # The reconciler rejects a loopback address.
            tls_cert_file="api.pem",
            tls_private_key_file="api.key",
            token_auth_file="tokens.csv",
            authorization_mode="RBAC",
            service_account_issuer="test",
            service_account_key_file="api.pem",
            service_account_signing_key_file="api.key",
            service_cluster_ip_range="192.0.2.0/24",
        )
        await_object("/api/v1/namespaces/default", server)
        manager = start(
            "kube-controller-manager",
            kubeconfig=environment["KUBECONFIG"],
            controllers=_CONTROLLERS,
            leader_elect="false",
            secure_port=0,
        )
        await_object("/api/v1/namespaces/default/serviceaccounts/default", manager)
        yield plane
