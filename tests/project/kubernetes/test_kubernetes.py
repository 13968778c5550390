"""The manifests, the rollout script and the manual's Kubernetes steps, with a real API server and real controllers."""

import json
import os
import re
import secrets
import shutil
import signal
import subprocess
import sysconfig
from contextlib import ExitStack
from urllib.error import HTTPError

import pytest

from tests.helpers.cluster import eventually
from tests.helpers.servers import RedisServer
from tests.project.kubernetes.control_plane import DEADLINE_SECONDS, control_plane
from tests.project.kubernetes.kubelet import NODE, WORKER, Kubelet, application_of, is_ready
from tests.project.manual.pages import ROOT, blocks, read

pytestmark = [pytest.mark.prove, pytest.mark.needs("Linux", "openssl")]

(NAMES,) = re.findall(r'NAMES="(.+?)"', read("docs/kubernetes.md"))
APPLY = "kubectl apply --server-side -f kubernetes.yaml -f kubernetes-worker.yaml"
IMAGE = ".spec.template.spec.containers[0].image"
SHOP = """
import threading, pykka

class Kitchen(pykka.ThreadingActor):
    def on_start(self):
        if "{tag}" == "hanging":
            threading.Event().wait()

    def on_receive(self, entry):
        if entry.value == "hang" and "{tag}" == "1":
            threading.Event().wait()
        with open("{record}", "a") as record:
            record.write(f"{tag} {{entry.value}}\\n")
"""
# Without a kubelet the API server cannot execute a command in a pod, so it runs here with the pod's variables.
PRELUDE = """set -euo pipefail
kubectl() {
    if [ "$1" != exec ]; then command kubectl "$@"; return; fi
    local pod
    for word; do shift; [ "$word" != -- ] || break; pod=$word; done
    eval "env $(cat "$PODS/$pod.env")" '"$@"'
}
"""


class Namespace:
    """A new namespace, and an operator's shell in a copy of docs/deploy."""

    def __init__(self, plane, directory):
        self.plane = plane
        self.name = f"test-{secrets.token_hex(4)}"
        self.files = shutil.copytree(ROOT / "docs/deploy", directory / "files")
        self.pods_directory = directory / "pods"
        self.environment = plane.environment(self.name) | {"PODS": str(self.pods_directory)}
        self.environment["PATH"] = f"{sysconfig.get_path('scripts')}:{self.environment['PATH']}"
        # The API server rejects a pod that violates the strictest security profile.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        plane.request("/api/v1/namespaces", {"metadata": {"name": self.name, "labels": labels}}, "POST")
        eventually(lambda: plane.has(f"/api/v1/namespaces/{self.name}/serviceaccounts/default"), DEADLINE_SECONDS)

    def run(self, script):
        """Run a script that must succeed, and return its output."""
        command = ["bash", "-c", PRELUDE + script]
        result = subprocess.run(
            command, cwd=self.files, env=self.environment, capture_output=True, text=True, check=False, timeout=600
        )
        assert result.returncode == 0, f"{script}\n{result.stdout}{result.stderr}"
        return result.stdout

    def all_pods(self):
        return self.plane.request(f"/api/v1/namespaces/{self.name}/pods")["items"]

    def pods(self, application=NODE):
        return [pod for pod in self.all_pods() if application_of(pod) == application]

    def tags(self, application=NODE):
        return [pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in self.pods(application)]

    def field(self, resource, path):
        return self.run(f"kubectl get {resource} --output 'jsonpath={{{path}}}'")

    def delete_pods(self, command, *names):
        """Run a command that deletes pods of the StatefulSet, and wait for their successors.

        The command needs `--wait=false`, because kubectl can mistake a quickly recreated object for the old one.
        """
        old = {pod["metadata"]["uid"] for pod in self.pods()}
        self.run(command)

        def successors():
            return {pod["metadata"]["name"] for pod in self.pods() if pod["metadata"]["uid"] not in old}

        eventually(lambda: successors() == set(names), DEADLINE_SECONDS)

    def await_ready(self):
        eventually(lambda: sum(map(is_ready, self.pods())) == 3, DEADLINE_SECONDS)


def steps(page, test):
    return [block.text for block in blocks(page) if block.argument == test.__name__]


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as plane:
        yield plane


@pytest.fixture
def namespace(plane, tmp_path):
    return Namespace(plane, tmp_path)


def load_users(namespace, server, cluster):
    for line in namespace.run(f"sh acl.sh {cluster} {NAMES}").splitlines()[1:]:
        server.cli("ACL", "SETUSER", *line.split()[1:])


@pytest.fixture
def deployed(namespace):
    """Deploy a cluster with one key as the manual says, and return its Redis server and its kubelet."""
    with RedisServer() as server, Kubelet(namespace.plane, namespace.name, namespace.pods_directory) as kubelet:
        setup = next(block.text for block in blocks("docs/deployment.md") if "cat > config.toml" in block.text)
        namespace.run(re.sub(r"(?s)redis = \[.*?\]", f'redis = "{server.url}"', setup) + "touch ca.pem")
        load_users(namespace, server, "main")
        (create,) = steps("docs/kubernetes.md", test_the_manifests_are_accepted)
        namespace.run(f"sh acl.sh main {NAMES} > users.acl\n{create}")
        namespace.await_ready()
        namespace.run("kubectl exec redpaxos-0 -- redpaxos kv put colour blue --timeout 60")
        yield server, kubelet


@pytest.mark.parametrize("apply", ["kubectl apply", "kubectl apply --server-side"])
def test_the_manifests_are_accepted(namespace, apply):
    for _ in range(2):
        namespace.run(f"{apply} -f kubernetes.yaml -f kubernetes-backup.yaml -f kubernetes-backup-reader.yaml")
        namespace.run(f"{apply} -f kubernetes-worker.yaml")
    # These are three nodes, the example of the gateway, the reader of backups and two workers.
    eventually(lambda: len(namespace.all_pods()) == 7, DEADLINE_SECONDS)


def test_a_rollout_keeps_the_quorum_even_with_a_broken_image(namespace, deployed):
    _, kubelet = deployed
    (rollout,) = steps("docs/kubernetes.md", test_a_rollout_keeps_the_quorum_even_with_a_broken_image)
    kubelet.ready_counts.clear()
    with ExitStack() as stack:
        command = ["bash", "-ec", rollout.replace(":TAG", ":broken")]
        options = {"cwd": namespace.files, "env": namespace.environment, "stdout": subprocess.PIPE, "text": True}
        script = stack.enter_context(subprocess.Popen(command, start_new_session=True, **options))
        stack.callback(os.killpg, script.pid, signal.SIGKILL)
        rounds = (line for line in script.stdout if "pods are updated" in line)
        assert [next(rounds) for _ in range(3)] == ["0 of 3 pods are updated and ready\n"] * 3
    assert sorted(namespace.tags()) == ["broken", "latest", "latest"]
    namespace.run(rollout.replace(":TAG", ":new"))
    assert namespace.tags() == ["new"] * 3
    assert min(kubelet.ready_counts) == 2
    assert namespace.run("kubectl exec redpaxos-2 -- redpaxos kv get colour --timeout 60").strip() == "blue"


def test_a_node_rejoins_after_its_claim_is_deleted(namespace, deployed):
    (delete,) = re.findall(r"`(kubectl delete pvc.+?)`", read("docs/kubernetes.md"))
    claim = ("pvc/data-redpaxos-1", ".metadata.uid")
    old = namespace.field(*claim)
    namespace.run("kubectl exec redpaxos-0 -- redpaxos status --check --node redpaxos-2 --timeout 60")
    namespace.delete_pods(delete, "redpaxos-1")
    namespace.await_ready()
    assert namespace.field(*claim) != old
    namespace.run("kubectl exec redpaxos-1 -- redpaxos status --check --node redpaxos-1 --timeout 60")


def test_after_an_upgrade_all_images_are_new_and_the_manifests_still_apply(namespace):
    (rollout,) = steps("docs/kubernetes.md", test_a_rollout_keeps_the_quorum_even_with_a_broken_image)
    backups = "kubectl apply -f kubernetes-backup.yaml"
    namespace.run(f"{APPLY}; {backups}; : > kubernetes-rollout.sh")  # No pod becomes ready here.
    namespace.run(f"{rollout}\n{backups} -f kubernetes-backup-reader.yaml")
    namespace.run(f"sed -i 's/replicas: [23]/replicas: 5/; s/2560Mi/4608Mi/' kubernetes*.yaml; {APPLY}")
    objects = namespace.run("kubectl get statefulsets,deployments,cronjobs --output yaml")
    assert re.findall(r"image: \S+/redpaxos:(\S+)", objects) == ["TAG"] * 4
    assert namespace.field("pod/redpaxos-backup-reader", ".spec.containers[0].image").endswith(":TAG")
    assert namespace.field("statefulset/redpaxos deployment/shop", ".items[*].spec.replicas") == "5 5"


@pytest.mark.parametrize("mistake", ["", f"{APPLY} --force-conflicts"], ids=["in conflict", "already reverted"])
def test_a_cluster_that_was_changed_by_commands_returns_to_its_manifests(namespace, mistake):
    (listing,) = steps("docs/kubernetes.md", test_a_cluster_that_was_changed_by_commands_returns_to_its_manifests)
    namespace.run(f"{APPLY}; kubectl set image statefulset/redpaxos node=registry.example/redpaxos:2")
    namespace.run("kubectl scale deployment shop --replicas 6")
    eventually(lambda: namespace.field("statefulset/redpaxos", ".status.observedGeneration") == "2", DEADLINE_SECONDS)
    eventually(lambda: len(namespace.pods()) == 3, DEADLINE_SECONDS)
    namespace.run("kubectl delete pod redpaxos-0 redpaxos-1 redpaxos-2 --wait=false")
    eventually(lambda: namespace.tags() == ["2"] * 3, DEADLINE_SECONDS)
    assert "conflict" in namespace.run(f"! {APPLY} 2>&1")
    namespace.run(mistake)
    assert re.findall(r"^redpaxos-\d +\S+:(\S+)", namespace.run(listing), re.MULTILINE) == ["2"] * 3

    def apply(tag, count, flag=""):
        namespace.run(f"sed -i 's|/redpaxos:.*|/redpaxos:{tag}|' kubernetes.yaml")
        namespace.run(f"sed -i 's/replicas: .*/replicas: {count}/' kubernetes-worker.yaml; {APPLY} {flag}")
        assert namespace.field("statefulset/redpaxos", IMAGE).endswith(f":{tag}")
        assert namespace.field("deployment/shop", ".spec.replicas") == str(count)

    apply(2, 6, "--force-conflicts")
    apply(2, 6)
    apply(3, 4, "--force-conflicts")
    apply(4, 3)


def test_workers_that_something_else_scales_keep_their_count_without_the_line_for_replicas(namespace):
    namespace.run(f"{APPLY}; kubectl scale deployment shop --replicas 6")
    namespace.run(f"sed -i '/^  replicas:/d' kubernetes-worker.yaml\n{with_image('2')}{APPLY}")
    assert namespace.field("deployment/shop", ".spec.replicas") == "6"
    assert namespace.field("deployment/shop", IMAGE).endswith(":2")


def test_one_ready_worker_at_a_time_can_be_evicted_and_an_unready_one_always(namespace):
    namespace.run("kubectl apply --server-side -f kubernetes-worker.yaml")
    eventually(lambda: len(namespace.pods(WORKER)) == 2, DEADLINE_SECONDS)
    assert all(pod["spec"]["shareProcessNamespace"] for pod in namespace.pods(WORKER))
    first, second = (pod["metadata"]["name"] for pod in namespace.pods(WORKER))
    pods = f"/api/v1/namespaces/{namespace.name}/pods"

    def report(name, is_ready, healthy_count):
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        namespace.plane.request(f"{pods}/{name}/status", {"status": status}, "PATCH")
        eventually(lambda: namespace.field("pdb/shop", ".status.currentHealthy") == healthy_count, DEADLINE_SECONDS)

    def evict(name):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        namespace.plane.request(f"{pods}/{name}/eviction", eviction, "POST")

    report(first, True, "1")
    report(second, True, "2")
    evict(first)
    with pytest.raises(HTTPError, match="429") as refusal:
        evict(second)
    refusal.value.close()
    report(second, False, "0")
    evict(second)


@pytest.fixture
def handled(namespace, deployed):
    """Build three images of a worker, and return a function that lists the tag and value of each finished call."""
    record = namespace.pods_directory / "handled"
    record.touch()
    for tag in ("1", "hanging", "new"):
        image = namespace.pods_directory / "images" / tag
        image.mkdir(parents=True)
        (image / "shop.py").write_text(SHOP.format(tag=tag, record=record))
    return lambda: record.read_text().splitlines()


def worker_commands():
    (block,) = steps("docs/kubernetes.md", test_a_worker_that_hangs_in_its_start_replaces_nothing)
    return block.splitlines(keepends=True)


def with_image(tag):
    return f"sed -i 's|/shop:.*|/shop:{tag}|' kubernetes-worker.yaml\n"


def place_orders(namespace, values):
    """Append each value to a stream of its own."""
    lines = "".join(json.dumps({"stream": secrets.token_hex(8), "value": value}) + "\n" for value in values)
    command = f"redpaxos log import - --id {secrets.token_hex(8)} --timeout 60"
    namespace.run(f"kubectl exec -i redpaxos-0 -- {command} <<EOF\n{lines}EOF")


def test_a_worker_that_hangs_in_its_start_replaces_nothing(namespace, deployed, handled):
    server, kubelet = deployed
    create, apply, wait = worker_commands()
    namespace.run(create + apply + wait)
    old = {pod["metadata"]["uid"] for pod in namespace.pods(WORKER)}
    assert [file.name for uid in old for file in namespace.pods_directory.glob(f"{uid}/*.login")] == ["shop.login"] * 2
    assert "user=shop" in str(server.cli("CLIENT", "LIST"))

    namespace.run(with_image("hanging") + apply)
    eventually(lambda: sum(map(kubelet.is_live, namespace.pods(WORKER))) == 3, DEADLINE_SECONDS)
    assert "timed out" in namespace.run(f"! {wait.strip()} --timeout 10s 2>&1")
    place_orders(namespace, range(50))
    eventually(lambda: len(handled()) >= 50, DEADLINE_SECONDS)
    assert {pod["metadata"]["uid"] for pod in namespace.pods(WORKER) if is_ready(pod)} == old

    namespace.run(with_image("new") + apply)
    place_orders(namespace, range(50, 100))
    namespace.run(wait)
    assert namespace.tags(WORKER) == ["new"] * 2
    place_orders(namespace, range(100, 150))
    eventually(lambda: len(handled()) >= 150, DEADLINE_SECONDS)
    assert sorted(int(line.split()[1]) for line in handled()) == list(range(150))
    assert {line.split()[0] for line in handled()} == {"1", "new"}


def test_a_stuck_worker_fails_its_liveness_probe_and_a_retry_resumes_its_streams(namespace, deployed, handled):
    _, kubelet = deployed
    create, apply, wait = worker_commands()
    namespace.run("sed -i 's/=30$/=3/; s/replicas: 2/replicas: 1/' kubernetes-worker.yaml\n" + create + apply + wait)
    (pod,) = namespace.pods(WORKER)
    assert kubelet.is_live(pod)
    place_orders(namespace, ["hang"] * 4)
    eventually(lambda: not kubelet.is_live(pod), DEADLINE_SECONDS)
    namespace.run(with_image("new") + apply + wait)
    (pod,) = namespace.pods(WORKER)
    retry = f"kubectl exec {pod['metadata']['name']} -- redpaxos consumer retry kitchen --timeout 60"
    assert namespace.run(retry) == "resumed streams: 4\n"
    eventually(lambda: handled() == ["new hang"] * 4, DEADLINE_SECONDS)


def test_the_recovery_on_kubernetes_works_as_printed(namespace, deployed):
    server, kubelet = deployed
    rescue, restart_empty, restore = steps("docs/backup.md", test_the_recovery_on_kubernetes_works_as_printed)
    status = "kubectl exec redpaxos-0 -- redpaxos status --timeout 10 || true"
    (first_id,) = re.findall(r"^cluster id: (\w+)", namespace.run(status), re.MULTILINE)
    namespace.run(f"""sed -i '1i cluster_id = "{first_id}"' config.toml""")
    namespace.run("kubectl exec redpaxos-0 -- redpaxos status --check --node redpaxos-0 --timeout 60")
    namespace.run("kubectl delete pvc data-redpaxos-1 data-redpaxos-2 --wait=false")
    namespace.delete_pods("kubectl delete pod redpaxos-1 redpaxos-2 --wait=false", "redpaxos-1", "redpaxos-2")
    eventually(lambda: not kubelet.runs_deleted_pod(), DEADLINE_SECONDS)
    namespace.run(rescue)
    load_users(namespace, server, "main2")
    namespace.run(restart_empty)
    namespace.run(restore)
    assert namespace.run("kubectl exec redpaxos-1 -- redpaxos kv get colour --timeout 60").strip() == "blue"
    (second_id,) = re.findall(r"^cluster id: (\w+)", namespace.run(status), re.MULTILINE)
    assert second_id != first_id
    namespace.run(f"sed -i 's/replicas: 3/replicas: 5/' kubernetes.yaml; {APPLY} --dry-run=server")
