"""The controller's /metrics/state on a real cluster, scraped with a service account's token."""

import ssl
import urllib.request
from collections.abc import Iterator

import pytest
from prometheus_client.parser import text_string_to_metric_families

from pybernetes.operations.faults import service_faults
from pybernetes.services.controller.core.state_metrics.catalogue import TABLES
from tests.support.http_client import fetch
from tests.support.local_cluster import LocalCluster, run
from tests.support.waiting import until

MANIFEST = """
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
      - name: main
        image: shell:1
        command: [sleep, "600"]
        resources: {requests: {cpu: 10m}}
"""


@pytest.fixture
def populated_cluster(transport_cluster: LocalCluster, kubectl: None) -> Iterator[LocalCluster]:
    transport_cluster.kubectl("create", "-f", "-", stdin=MANIFEST)
    yield transport_cluster
    transport_cluster.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=MANIFEST)


def get(cluster: LocalCluster, token: str, path: str = "/metrics/state") -> tuple[int, str]:
    ssl_context = ssl.create_default_context(cafile=cluster.spec.pki / "ca.crt")
    url = f"https://127.0.0.1:{cluster.spec.ports['controller']}{path}"
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = urllib.request.Request(url, headers=headers)
    return fetch(request, ssl_context, timeout_s=30)


def first_success(cluster: LocalCluster, token: str) -> str:
    """Poll a restarting controller until a scrape succeeds; there is no event to wait for."""

    def scrape() -> str:
        status, text = get(cluster, token)
        assert status in (200, 503), text
        return text if status == 200 else ""

    return until(scrape, ignoring=(OSError,))


def values(text: str, name: str, **labels: str) -> list[float]:
    return [
        sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if sample.name == name and labels.items() <= sample.labels.items()
    ]


def check_object_metrics(text: str) -> None:
    labels = {"namespace": "state"}
    assert values(text, "kube_deployment_status_replicas_available", **labels) == [1]
    assert values(text, "kube_replicaset_owner", owner_name="web", **labels) == [1]
    assert values(text, "kube_pod_status_phase", phase="Running", **labels) == [1]
    assert values(text, "kube_pod_container_resource_requests", node="node-1", **labels) == [0.01]
    assert values(text, "kube_resourcequota", resource="secrets", type="hard", **labels) == [7]
    assert values(text, "kube_node_status_condition", condition="Ready", status="true") == [1]


@pytest.mark.needs("promtool")
def test_state_metrics_require_the_role_and_survive_a_restart(
    populated_cluster: LocalCluster,
) -> None:
    reader, monitor = (
        populated_cluster.kubectl("create", "token", "-n", "state", name).strip()
        for name in ("reader", "monitor")
    )
    populated_cluster.kubectl("rollout", "status", "-n", "state", "deployment/web")
    populated_cluster.settle("controller")

    assert get(populated_cluster, "")[0] == 401
    assert get(populated_cluster, monitor, "/metrics")[0] == 200
    assert get(populated_cluster, reader, "/metrics")[0] == 403
    user = "system:serviceaccount:state:monitor"
    forbidden_message = f'forbidden: User "{user}" cannot get path "/metrics/state"\n'
    assert get(populated_cluster, monitor) == (403, forbidden_message)

    status, text = get(populated_cluster, reader)
    assert status == 200
    check_object_metrics(text)
    run("promtool", "check", "metrics", stdin=text)
    family_names = [line.split()[2] for line in text.splitlines() if line.startswith("# TYPE")]
    assert family_names == [family.name for table in TABLES for family in table.families]

    service_faults.kill(populated_cluster.spec, "controller")
    check_object_metrics(first_success(populated_cluster, reader))

    populated_cluster.kubectl("delete", "-n", "state", "resourcequota/quota")
    populated_cluster.settle("controller")
    assert values(get(populated_cluster, reader)[1], "kube_resourcequota", namespace="state") == []
