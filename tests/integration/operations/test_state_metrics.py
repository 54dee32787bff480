"""The controller's /metrics/state on a real cluster, scraped with a service account's token."""

import ssl
import time
import urllib.error
import urllib.request
from collections.abc import Iterator

import pytest
from prometheus_client.parser import text_string_to_metric_families

from pybernetes.operations import faults
from pybernetes.services.controller.core.state_metrics.catalogue import TABLES
from tests.support.local_cluster import LocalCluster, run

RESTART_S = 60.0
WORLD = """
apiVersion: v1
kind: Namespace
metadata: {name: state}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: reader, namespace: state}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: monitor, namespace: state}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: state-reader}
roleRef: {kind: ClusterRole, name: "system:pybernetes-state-metrics"}
subjects: [{kind: ServiceAccount, name: reader, namespace: state}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: state-monitor}
roleRef: {kind: ClusterRole, name: "system:monitoring"}
subjects: [{kind: ServiceAccount, name: monitor, namespace: state}]
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: quota, namespace: state}
spec: {hard: {secrets: "7"}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: state}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: main, image: none, command: [sleep, "600"], resources: {requests: {cpu: 10m}}}
"""


@pytest.fixture
def world(transport_cluster: LocalCluster, kubectl: None) -> Iterator[LocalCluster]:
    transport_cluster.kubectl("create", "-f", "-", stdin=WORLD)
    yield transport_cluster
    transport_cluster.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=WORLD)


def get(cluster: LocalCluster, token: str, path: str = "/metrics/state") -> tuple[int, str]:
    trust = ssl.create_default_context(cafile=cluster.spec.pki / "ca.crt")
    url = f"https://127.0.0.1:{cluster.spec.ports['controller']}{path}"
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = urllib.request.Request(url, headers=headers)
    try:
        with urllib.request.urlopen(request, context=trust, timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def first_success(cluster: LocalCluster, token: str) -> str:
    """Poll a restarting controller until a scrape succeeds; there is no event to wait for."""
    deadline_s = time.monotonic() + RESTART_S
    while True:
        try:
            status, text = get(cluster, token)
        except OSError as error:
            status, text = 503, str(error)
        if status == 200:
            return text
        assert status == 503, text
        assert time.monotonic() < deadline_s, text
        time.sleep(0.02)


def values(text: str, name: str, **labels: str) -> list[float]:
    return [
        sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if sample.name == name and labels.items() <= sample.labels.items()
    ]


def check_world(text: str) -> None:
    ours = {"namespace": "state"}
    assert values(text, "kube_deployment_status_replicas_available", **ours) == [1]
    assert values(text, "kube_replicaset_owner", owner_name="web", **ours) == [1]
    assert values(text, "kube_pod_status_phase", phase="Running", **ours) == [1]
    assert values(text, "kube_pod_container_resource_requests", node="node-1", **ours) == [0.01]
    assert values(text, "kube_resourcequota", resource="secrets", type="hard", **ours) == [7]
    assert values(text, "kube_node_status_condition", condition="Ready", status="true") == [1]


@pytest.mark.needs("promtool")
def test_objects_are_reported_to_those_with_the_role_and_again_after_a_restart(
    world: LocalCluster,
) -> None:
    reader, monitor = (
        world.kubectl("create", "token", "-n", "state", name).strip()
        for name in ("reader", "monitor")
    )
    world.kubectl("rollout", "status", "-n", "state", "deployment/web")
    world.settle("controller")

    assert get(world, "")[0] == 401
    assert get(world, monitor, "/metrics")[0] == 200
    assert get(world, reader, "/metrics")[0] == 403
    user = "system:serviceaccount:state:monitor"
    refusal = f'forbidden: User "{user}" cannot get path "/metrics/state"\n'
    assert get(world, monitor) == (403, refusal)

    status, text = get(world, reader)
    assert status == 200
    check_world(text)
    run("promtool", "check", "metrics", stdin=text)
    announced = [line.split()[2] for line in text.splitlines() if line.startswith("# TYPE")]
    assert announced == [family.name for table in TABLES for family in table.families]

    faults.kill(world.spec, "controller")
    check_world(first_success(world, reader))

    world.kubectl("delete", "-n", "state", "resourcequota/quota")
    world.settle("controller")
    assert values(get(world, reader)[1], "kube_resourcequota", namespace="state") == []
