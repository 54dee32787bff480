"""The guestbook on a cluster of three store members and two nodes, with stock kubectl."""

import json
import os
import re
import signal
import subprocess
import urllib.request
from functools import partial
from pathlib import Path

import pytest

from tests.support.local_cluster import LocalCluster, run
from tests.support.paths import ROOT
from tests.support.python_image import IMAGE
from tests.support.requirements import require
from tests.support.traffic import Traffic
from tests.support.waiting import until

MANIFEST = ROOT / "examples" / "guestbook.yaml"

pytestmark = pytest.mark.timeout(240)
on_one_runtime = pytest.mark.parametrize("cluster", ["process"], indirect=True)
"""Limits control plane tests to one runtime, because they do not depend on it."""


@pytest.fixture(scope="module")
def deployed(cluster: LocalCluster) -> LocalCluster:
    # Fetching the OpenAPI documents takes kubectl four times as long as the apply itself.
    cluster.kubectl("apply", "-f", str(MANIFEST), "--validate=false", "--openapi-patch=false")
    cluster.kubectl("rollout", "status", "statefulset/guestbook-db", "--timeout=90s")
    return cluster


@pytest.fixture
def guestbook(deployed: LocalCluster) -> LocalCluster:
    """The guestbook example. Tests leave it with three healthy replicas, of any version."""
    wait_for_rollout(deployed)
    deployed.settle("controller", "proxy")  # a ready pod is not yet an endpoint
    return deployed


def pods(cluster: LocalCluster, app: str = "guestbook") -> list[dict]:
    items = cluster.kubectl_json("get", "pods", "-l", f"app={app}")["items"]
    return [pod for pod in items if "deletionTimestamp" not in pod["metadata"]]


def names(cluster: LocalCluster, app: str = "guestbook") -> set[str]:
    return {pod["metadata"]["name"] for pod in pods(cluster, app)}


def service_url(cluster: LocalCluster) -> str:
    if not cluster.spec.privileged:  # a rootless proxy cannot listen on port 80
        return node_url(cluster, "whoami")
    service = cluster.kubectl_json("get", "service", "guestbook")
    return f"http://{service['spec']['clusterIP']}:80/whoami"


def node_url(cluster: LocalCluster, path: str) -> str:
    """Return the NodePort URL on the node IP, because other clusters may use the port on
    127.0.0.1.
    """
    return f"http://{cluster.spec.node_ip(1)}:30080/{path}"


def ingress_ports(cluster: LocalCluster) -> dict[int, int]:
    """Return the Ingress controller's ports on 127.0.0.1, once it serves the guestbook."""
    cluster.kubectl("wait", "ingress/guestbook", "--for=jsonpath={.status.loadBalancer.ingress}")
    cluster.settle("proxy")  # the status may predate a restart of the proxy
    service = cluster.kubectl_json("get", "service", "pybernetes-ingress", "-n", "kube-system")
    pairs = service["metadata"]["annotations"]["pybernetes.io/localhost-ports"].split(",")
    return {int(port): int(local) for port, local in (each.split("=") for each in pairs)}


def through_ingress(cluster: LocalCluster) -> Traffic:
    url = f"http://127.0.0.1:{ingress_ports(cluster)[80]}/whoami"
    return Traffic(url, host="guestbook.localhost")


def responding_pods(url: str, times: int = 40) -> set[str]:
    return {json.loads(get(url))["pod"] for _ in range(times)}


def get(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=10) as response:
        return response.read()


def process_of(pod: str) -> int:
    """Return the host PID of a pod's process."""
    variable = f"POD_NAME={pod}".encode()
    for environ in Path("/proc").glob("[0-9]*/environ"):
        try:
            has_variable = variable in environ.read_bytes().split(b"\0")
        except FileNotFoundError, ProcessLookupError, PermissionError:
            continue
        if has_variable:
            return int(environ.parent.name)
    raise AssertionError(f"no process of pod {pod}")


def versions(traffic: Traffic) -> set[str]:
    return {json.loads(body)["version"] for body in traffic.responses}


def served_version(cluster: LocalCluster) -> str:
    return json.loads(get(service_url(cluster)))["version"]


def set_version(cluster: LocalCluster, version: str, *more: str) -> None:
    cluster.kubectl("set", "env", "deployment/guestbook", f"VERSION={version}", *more)


def wait_for_rollout(cluster: LocalCluster) -> None:
    cluster.kubectl("rollout", "status", "deployment/guestbook", "--timeout=90s")


@pytest.mark.quick
def test_all_pods_are_reachable_through_cluster_ip_and_node_port(guestbook: LocalCluster) -> None:
    expected = names(guestbook)
    assert len(expected) == 3
    assert responding_pods(service_url(guestbook)) == expected
    assert responding_pods(node_url(guestbook, "whoami")) == expected
    response = json.loads(get(node_url(guestbook, "whoami")))
    assert response["title"] == "The Pybernetes guestbook"
    assert response["secret"] == len("correct horse battery staple")


@pytest.mark.quick
@pytest.mark.needs("root")
def test_pods_resolve_services_through_cluster_dns(guestbook: LocalCluster) -> None:
    entries = node_url(guestbook, "entries")
    urllib.request.urlopen(urllib.request.Request(entries, data=b"signed"), timeout=10).close()
    assert "signed" in json.loads(get(entries))
    pod = sorted(names(guestbook))[0]
    code = (
        "import json, urllib.request as u; print(sorted({json.load(u.urlopen("
        "'http://guestbook.default.svc.cluster.local/whoami'))['pod'] for _ in range(40)}))"
    )
    output = guestbook.kubectl("exec", pod, "--", "python3", "-c", code)
    assert set(re.findall(r"guestbook-[a-z0-9-]+", output)) == names(guestbook)


@on_one_runtime
def test_pods_spread_over_both_nodes(guestbook: LocalCluster) -> None:
    assert {pod["spec"]["nodeName"] for pod in pods(guestbook)} == {"node-1", "node-2"}


@pytest.mark.invariant
@pytest.mark.quick
def test_a_killed_process_is_restarted_and_serves_again(
    guestbook: LocalCluster,
) -> None:
    victim = sorted(names(guestbook))[0]
    before = guestbook.kubectl_json("get", "pod", victim)["status"]["containerStatuses"][0]
    os.kill(process_of(victim), signal.SIGKILL)
    count = f"{{.status.containerStatuses[0].restartCount}}={before['restartCount'] + 1}"
    guestbook.kubectl("wait", f"pod/{victim}", f"--for=jsonpath={count}", "--timeout=60s")
    guestbook.kubectl("wait", f"pod/{victim}", "--for=condition=Ready", "--timeout=60s")
    guestbook.settle("controller", "proxy")
    assert victim in responding_pods(service_url(guestbook))


def test_a_deleted_pod_is_replaced_and_no_request_fails(guestbook: LocalCluster) -> None:
    before = names(guestbook)
    victim = sorted(before)[0]
    with Traffic(service_url(guestbook)) as traffic:
        traffic.wait_for(50)
        guestbook.kubectl("delete", "pod", victim)
        wait_for_rollout(guestbook)
        traffic.wait_for(50)
    assert traffic.failures == []
    after = names(guestbook)
    assert len(after) == 3
    assert victim not in after


@pytest.mark.core
@pytest.mark.invariant
def test_the_database_keeps_its_entries_when_its_pod_is_replaced(guestbook: LocalCluster) -> None:
    url = service_url(guestbook).replace("/whoami", "/entries")
    with urllib.request.urlopen(url, data=b"kept", timeout=10) as response:
        assert response.status == 201
    before = pods(guestbook, "guestbook-db")[0]["metadata"]["uid"]
    guestbook.kubectl("delete", "pod", "guestbook-db-0")
    guestbook.kubectl("rollout", "status", "statefulset/guestbook-db", "--timeout=60s")
    assert pods(guestbook, "guestbook-db")[0]["metadata"]["uid"] != before
    guestbook.settle("controller", "proxy")
    assert "kept" in json.loads(get(url))


@pytest.mark.core
def test_a_new_version_rolls_out_with_no_failed_request(guestbook: LocalCluster) -> None:
    old = served_version(guestbook)
    with Traffic(service_url(guestbook)) as traffic, through_ingress(guestbook) as routed:
        set_version(guestbook, "2")
        wait_for_rollout(guestbook)
        traffic.wait_for(100)
    assert traffic.failures == routed.failures == []
    assert versions(traffic) == versions(routed) == {old, "2"}
    assert served_version(guestbook) == "2"


@on_one_runtime
def test_broken_rollout_stalls_without_downtime_and_is_rolled_back(guestbook: LocalCluster) -> None:
    good = names(guestbook)
    version = served_version(guestbook)
    with Traffic(service_url(guestbook)) as traffic:
        set_version(guestbook, "3", "BROKEN=yes")
        with guestbook.watch("get", "pods", "-l", "app=guestbook", "-w", "--no-headers") as lines:
            lines.read_until(lambda line: line.split()[0] not in good and "Running" in line)
        traffic.wait_for(200)
        assert good <= names(guestbook)
        guestbook.kubectl("rollout", "undo", "deployment/guestbook")
        wait_for_rollout(guestbook)
        traffic.wait_for(50)
    assert traffic.failures == []
    assert versions(traffic) == {version}
    history = guestbook.kubectl("rollout", "history", "deployment/guestbook")
    assert "REVISION" in history


def test_deployment_scales_to_eight_replicas_and_back(guestbook: LocalCluster) -> None:
    guestbook.kubectl("scale", "deployment/guestbook", "--replicas=8")
    wait_for_rollout(guestbook)
    guestbook.settle("controller", "proxy")
    assert len(names(guestbook)) == 8
    assert responding_pods(service_url(guestbook), times=120) == names(guestbook)
    guestbook.kubectl("scale", "deployment/guestbook", "--replicas=3")
    guestbook.kubectl("wait", "deployment/guestbook", "--for=jsonpath={.status.replicas}=3")
    assert len(names(guestbook)) == 3


@on_one_runtime
def test_kubectl_output_matches_kubernetes(guestbook: LocalCluster) -> None:
    pod = sorted(names(guestbook))[0]
    wide = guestbook.kubectl("get", "pods", "-l", "app=guestbook", "-o", "wide")
    header = "NAME READY STATUS RESTARTS AGE IP NODE NOMINATED NODE READINESS GATES"
    assert wide.splitlines()[0].split() == header.split()
    assert re.search(rf"{pod}\s+1/1\s+Running\s+\d+.*\snode-[12]\s", wide)
    assert "listening on" in guestbook.kubectl("logs", pod)
    assert f"  name: {pod}\n" in guestbook.kubectl("get", "pod", pod, "-o", "yaml")
    description = guestbook.kubectl("describe", "pod", pod)
    assert re.search(r"Normal\s+Started\s.*Container started", description)
    assert re.search(r"Normal\s+Scheduled\s.*Successfully assigned default/", description)
    assert "NewReplicaSet:" in guestbook.kubectl("describe", "deployment", "guestbook")
    explained = guestbook.kubectl("explain", "deployment.spec.strategy")
    assert "rollingUpdate" in explained
    assert "FIELD: strategy <DeploymentStrategy>" in explained
    code = run_failing(guestbook, "exec", pod, "--", "python3", "-c", "raise SystemExit(7)")
    assert code == 7


def run_failing(cluster: LocalCluster, *arguments: str) -> int:
    return subprocess.run(
        ["kubectl", *arguments], env=cluster.environment, capture_output=True, check=False
    ).returncode


@on_one_runtime
def test_every_component_is_healthy(cluster: LocalCluster) -> None:
    output = cluster.kubectl("get", "componentstatuses", "--no-headers")
    lines = [line.split() for line in output.splitlines()]
    names = ["controller-manager", "etcd-0", "etcd-1", "etcd-2", "scheduler"]
    assert lines == [[name, "Healthy", "ok"] for name in names]


@on_one_runtime
def test_deleting_a_namespace_deletes_its_contents(cluster: LocalCluster) -> None:
    cluster.kubectl("create", "namespace", "passing")
    cluster.kubectl("apply", "-n", "passing", "-f", str(MANIFEST.with_name("sleeper.yaml")))
    cluster.kubectl("rollout", "status", "-n", "passing", "deployment/sleeper", "--timeout=60s")
    cluster.kubectl("delete", "namespace", "passing", "--timeout=90s")
    assert cluster.kubectl("get", "pods", "-n", "passing", "-o", "name") == ""
    assert "passing" not in cluster.kubectl("get", "namespaces", "-o", "name")


@on_one_runtime
def test_namespace_deletion_removes_pods_before_other_objects(cluster: LocalCluster) -> None:
    """Mirrors the conformance test "namespace deletion should delete pod first"."""
    finalized_pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "held", "finalizers": ["example.com/held"]},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": IMAGE, "command": ["sh", "-c", "sleep 900"]}],
        },
    }
    cluster.kubectl("create", "namespace", "ordered")
    cluster.kubectl("create", "configmap", "kept", "-n", "ordered")
    cluster.kubectl("create", "-n", "ordered", "-f", "-", stdin=json.dumps(finalized_pod))
    cluster.kubectl("delete", "namespace", "ordered", "--wait=false")
    condition = "--for=condition=NamespaceDeletionContentFailure=False"
    cluster.kubectl("wait", "namespace/ordered", condition, "--timeout=60s")
    assert (
        "deletionTimestamp" in cluster.kubectl_json("get", "pod/held", "-n", "ordered")["metadata"]
    )
    cluster.kubectl("get", "configmap", "kept", "-n", "ordered")
    release = '{"metadata": {"finalizers": null}}'
    cluster.kubectl("patch", "pod", "held", "-n", "ordered", "--type=merge", "-p", release)
    cluster.kubectl("wait", "namespace/ordered", "--for=delete", "--timeout=60s")


def store_leader(cluster: LocalCluster) -> str:
    """Return the process name of the Raft leader, found with `etcdctl endpoint status`."""
    require("etcdctl")
    spec = json.loads((cluster.data_dir / "cluster.json").read_text())
    pki = cluster.data_dir / "pki" / "etcd"
    endpoints = {f"127.0.0.1:{spec['ports'][f'store-{i}']}": f"store-{i}" for i in (1, 2, 3)}
    output = run(
        *("etcdctl", f"--endpoints={','.join(endpoints)}", "endpoint", "status", "-w", "json"),
        f"--cacert={pki}/ca.crt",
        f"--cert={pki}/healthcheck-client.crt",
        f"--key={pki}/healthcheck-client.key",
        env={**os.environ, "ETCDCTL_API": "3"},
    )
    for member in json.loads(output):
        status = member["Status"]
        if status["header"]["member_id"] == status["leader"]:
            return endpoints[member["Endpoint"]]
    raise AssertionError(f"no leader among {output}")


@pytest.mark.invariant
@on_one_runtime
@pytest.mark.parametrize("victims", ["store apiserver scheduler controller", "proxy"])
def test_writes_and_rollouts_survive_component_kills(guestbook: LocalCluster, victims: str) -> None:
    """No acknowledged write is lost, the rollout continues, and running pods are not restarted."""
    db = pods(guestbook, "guestbook-db")[0]
    leaders_before = leaders(guestbook)
    written = []
    with Traffic(service_url(guestbook)) as traffic:
        for victim in victims.split():
            process = store_leader(guestbook) if victim == "store" else victim
            traffic.wait_for(50)
            guestbook.kubectl("create", "configmap", f"{victim}-before")
            set_version(guestbook, version := f"after-{victim}")
            guestbook.kill(process, signal.SIGKILL)
            until(partial(try_to_create, guestbook, f"{victim}-after"), "")
            written += [f"configmap/{victim}-before", f"configmap/{victim}-after"]
        wait_for_rollout(guestbook)
        traffic.wait_for(50)
    if victims != "proxy":  # only the proxy is on the data path
        assert traffic.failures == []
    assert leaders(guestbook) == leaders_before  # so nobody waited for a Lease to expire
    assert guestbook.kubectl("delete", *written, "--output=name").split() == written
    assert served_version(guestbook) == version
    with through_ingress(guestbook) as routed:
        routed.wait_for(5)
    assert (routed.failures, versions(routed)) == ([], {version})
    after = pods(guestbook, "guestbook-db")[0]
    assert after["metadata"]["uid"] == db["metadata"]["uid"]
    assert after["status"]["containerStatuses"] == db["status"]["containerStatuses"]


def leaders(cluster: LocalCluster) -> list[str]:
    """Return the holders of the scheduler's and the controller's Leases."""
    leases = cluster.kubectl_json(
        "get", "leases", "-n", "kube-system", "kube-scheduler", "kube-controller-manager"
    )
    return [each["spec"]["holderIdentity"] for each in leases["items"]]


def try_to_create(cluster: LocalCluster, name: str) -> str:
    """Create a ConfigMap; return the error, or "" if it exists now."""
    result = subprocess.run(
        ["kubectl", "create", "configmap", name, "--request-timeout=5s"],
        env=cluster.environment,
        capture_output=True,
        text=True,
        check=False,
    )
    return "" if result.returncode == 0 or "already exists" in result.stderr else result.stderr


def test_pods_fail_over_from_a_dead_node_and_remaining_pods_are_readopted(
    guestbook: LocalCluster,
) -> None:
    guestbook.kubectl("apply", "-f", str(MANIFEST.with_name("sleeper.yaml")))
    guestbook.kubectl("rollout", "status", "deployment/sleeper", "--timeout=60s")
    guestbook.kubectl("wait", "pod/pinned", "--for=condition=Ready", "--timeout=60s")
    pinned = guestbook.kubectl_json("get", "pod", "pinned")
    toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 1}
    patch = {"spec": {"template": {"spec": {"tolerations": [toleration]}}}}
    guestbook.kubectl("patch", "deployment/guestbook", "-p", json.dumps(patch))
    wait_for_rollout(guestbook)
    # force a pod onto node-2, wherever earlier rollouts placed them
    guestbook.kubectl("cordon", "node-1")
    guestbook.kubectl("delete", "pod", pods(guestbook)[0]["metadata"]["name"])
    wait_for_rollout(guestbook)
    guestbook.kubectl("uncordon", "node-1")
    on_node_2 = [pod for pod in pods(guestbook) if pod["spec"]["nodeName"] == "node-2"]
    stranded = [pod["metadata"]["name"] for pod in on_node_2]
    assert stranded
    pid = guestbook.kill("node-2", signal.SIGSTOP)
    try:
        guestbook.kubectl("wait", "node/node-2", "--for=condition=Ready=Unknown", "--timeout=90s")
        for name in stranded:
            evicted = "--for=jsonpath={.metadata.deletionTimestamp}"
            guestbook.kubectl("wait", f"pod/{name}", evicted, "--timeout=60s")
        wait_for_rollout(guestbook)
        ready = [pod for pod in pods(guestbook) if pod["spec"]["nodeName"] == "node-1"]
        assert len(ready) == 3
    finally:
        os.kill(pid, signal.SIGKILL)
    guestbook.kubectl("wait", "node/node-2", "--for=condition=Ready", "--timeout=60s")
    after = guestbook.kubectl_json("get", "pod", pinned["metadata"]["name"])
    assert after["metadata"]["uid"] == pinned["metadata"]["uid"]
    assert (
        after["status"]["containerStatuses"][0]["containerID"]
        == pinned["status"]["containerStatuses"][0]["containerID"]
    )
    guestbook.kubectl("delete", "-f", str(MANIFEST.with_name("sleeper.yaml")))
