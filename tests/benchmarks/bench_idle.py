"""The CPU that a cluster at rest uses, compared with the control plane of Kubernetes.

Run: .venv/bin/python tests/benchmarks/bench_idle.py [--kube-apiserver FILE]    (3 minutes)

kube-controller-manager and kube-scheduler must be next to kube-apiserver, and etcd and busybox on
the PATH. Both clusters run at once. The method is in docs/performance-methods.md.
"""

import argparse
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import control_plane
from bench_apiserver import cpu_s
from control_plane import ControlPlane

from pybernetes.cluster import run_dir
from pybernetes.cluster.node_timeouts import HEARTBEAT_S
from pybernetes.machinery import timestamps
from tests.benchmarks.results import record_cluster, version
from tests.support import interpreter
from tests.support.api_session import MERGE
from tests.support.local_cluster import LocalCluster, running
from tests.support.python_image import IMAGE, provide_python_image
from tests.support.waiting import until

APPS = 10
REPLICAS = 3
WARM_UP_S = 30
ROUND_S = 60
"""Long enough for the tasks that run once a minute. Go collects garbage once in two rounds."""
NODE = "node-1"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
PODS = "/api/v1/namespaces/default/pods"
READY = [{"type": "Ready", "status": "True"}]


def manifests() -> str:
    """Return Deployments, each with a Service."""
    items: list[Any] = []
    for number in range(APPS):
        labels = {"app": f"app-{number}"}
        metadata = {"name": f"app-{number}"}
        container = {"name": "main", "image": IMAGE, "command": ["sleep", "86400"]}
        pod = {"terminationGracePeriodSeconds": 0, "containers": [container]}
        template = {"metadata": {"labels": labels}, "spec": pod}
        deployment = {
            "replicas": REPLICAS,
            "selector": {"matchLabels": labels},
            "template": template,
        }
        service = {"selector": labels, "ports": [{"port": 8080}]}
        items += [
            {
                "apiVersion": "apps/v1",
                "kind": "Deployment",
                "metadata": metadata,
                "spec": deployment,
            },
            {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service},
        ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def patch(plane: ControlPlane, path: str, body: Any) -> None:
    status, response = plane.request("PATCH", path, body, headers={"Content-Type": MERGE})
    assert status == 200, response


def renewed() -> dict[str, Any]:
    now = timestamps.format_micro(datetime.now(UTC))
    return {"spec": {"holderIdentity": NODE, "renewTime": now}}


def rest(plane: ControlPlane, duration_s: float, renewal_s: float) -> None:
    """Do nothing but renew the Lease of the peer's node."""
    end_s = time.monotonic() + duration_s
    while (left_s := end_s - time.monotonic()) > 0:
        patch(plane, f"{LEASES}/{NODE}", renewed())
        time.sleep(min(renewal_s, left_s))


def act_as_kubelet(plane: ControlPlane) -> None:
    """Register a node, and report the pods as ready once they are bound to it."""
    resources = {"cpu": "2", "memory": "8Gi", "pods": "110"}
    status = {"capacity": resources, "allocatable": resources, "conditions": READY}
    plane.until("POST", "/api/v1/nodes", {"metadata": {"name": NODE}, "status": status})
    plane.until("POST", LEASES, {"metadata": {"name": NODE}, **renewed()})

    def bound() -> list[Any]:
        return plane.until("GET", f"{PODS}?fieldSelector=spec.nodeName={NODE}")["items"]

    until(lambda: len(bound()), APPS * REPLICAS)
    for number, pod in enumerate(bound(), 2):
        status = {"phase": "Running", "podIP": f"10.244.0.{number}", "conditions": READY}
        patch(plane, f"{PODS}/{pod['metadata']['name']}/status", {"status": status})


@contextmanager
def kubernetes(kube_apiserver: Path) -> Iterator[tuple[ControlPlane, dict[str, int]]]:
    """Run the four programs with default settings; yield their pids by name."""
    with control_plane.running(str(kube_apiserver)) as plane, ExitStack() as stack:
        pids = {"etcd": plane.pid("store"), "kube-apiserver": plane.pid("apiserver")}
        flags = (f"--kubeconfig={plane.environment()['KUBECONFIG']}", "--secure-port=0")
        for name in ("kube-controller-manager", "kube-scheduler"):
            with (plane.directory / f"{name}.log").open("wb") as log:
                command = [kube_apiserver.with_name(name), *flags]
                process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            stack.callback(process.kill)
            pids[name] = process.pid
        yield plane, pids


def used_s(pids: Mapping[str, int]) -> dict[str, float]:
    """Return the CPU time of each process, with that of the programs that it ran, such as nft."""

    def of_children_s(pid: int) -> float:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")

    return {name: cpu_s(pid) + of_children_s(pid) for name, pid in pids.items()}


def percent_since(before: Mapping[str, float], pids: Mapping[str, int], window_s: float) -> float:
    """Print each process's share of one core; return their sum."""
    shares = {name: (now - before[name]) / window_s * 100 for name, now in used_s(pids).items()}
    print(", ".join(f"{name} {share:.3f} %" for name, share in shares.items()), flush=True)
    return sum(shares.values())


def assert_ready(deployments: Any) -> None:
    ready = [each["status"].get("readyReplicas") for each in deployments["items"]]
    assert ready == [REPLICAS] * APPS, ready


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kube-apiserver", default="kube-apiserver", metavar="FILE")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument(
        "--renewal-s", type=float, default=HEARTBEAT_S, help="of the Lease of the peer's node"
    )
    arguments = parser.parse_args()
    if not (program := shutil.which(arguments.kube_apiserver)) or not shutil.which("etcd"):
        parser.error("needs etcd and kube-apiserver")
    print(f"# {interpreter.machine()}")
    with (
        tempfile.TemporaryDirectory() as scratch,
        running(LocalCluster(Path(scratch, "cluster"))) as cluster,
        kubernetes(Path(program)) as (plane, theirs),
    ):
        provide_python_image(cluster)
        for side in (cluster, plane):
            side.kubectl("create", "-f", "-", stdin=manifests())
        act_as_kubelet(plane)
        ours = {name: process["pid"] for name, process in cluster.processes().items()}
        ours["supervisor"] = run_dir.supervisor_pid(cluster.spec.run)
        rest(plane, WARM_UP_S, arguments.renewal_s)
        rounds = []
        for _ in range(arguments.rounds):
            before = used_s(ours | theirs)
            rest(plane, ROUND_S, arguments.renewal_s)
            rounds.append([percent_since(before, pids, ROUND_S) for pids in (ours, theirs)])
        assert_ready(cluster.kubectl_json("get", "deployments"))
        assert_ready(plane.until("GET", "/apis/apps/v1/namespaces/default/deployments"))
    title = f"idle CPU with {APPS * REPLICAS} pods"
    record_cluster(title, "%", *zip(*rounds, strict=True), peer=f"Kubernetes {version(program)}")


if __name__ == "__main__":
    main()
