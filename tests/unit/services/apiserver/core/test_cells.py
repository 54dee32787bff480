"""Table cells of objects in less common states."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.services.apiserver.core import strategies, table

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
Tree = dict[str, Any]

UP: Tree = {"name": "c", "ready": True, "started": True, "state": {"running": {}}}
DONE: Tree = {"name": "c", "state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}
FAILED: Tree = {"name": "c", "state": {"terminated": {"exitCode": 1, "reason": "Error"}}}
WAITING: Tree = {"name": "c", "state": {"waiting": {"reason": "PodInitializing"}}}


def pod(*containers: Tree, inits: tuple[Tree, ...] = (), **status: Any) -> Tree:
    """Return a pod with these container statuses; an init container named `side` is a sidecar."""
    specs = [
        {"name": each["name"], **({"restartPolicy": "Always"} if each["name"] == "side" else {})}
        for each in inits
    ]
    return {
        "spec": {"containers": [{"name": "c"}] * len(containers), "initContainers": specs},
        "status": {
            "phase": "Running",
            "containerStatuses": list(containers),
            "initContainerStatuses": list(inits),
            **status,
        },
    }


def hpa(*metrics: Tree, current: tuple[Tree, ...] = (), **spec: Any) -> Tree:
    return {
        "apiVersion": "autoscaling/v2",
        "spec": {"metrics": list(metrics), **spec},
        "status": {"currentMetrics": list(current)},
    }


def on_cpu(**target: Any) -> Tree:
    return {"type": "Resource", "resource": {"name": "cpu", "target": target}}


SIDECAR: Tree = {**UP, "name": "side", "restartCount": 2}
IS_READY = {"conditions": [{"type": "Ready", "status": "True"}]}
WAS_INITIALIZED = {"conditions": [{"type": "Initialized", "status": "True"}]}
SERVICE: Tree = {"type": "LoadBalancer", "externalIPs": ["10.1.1.1"]}
LOAD_BALANCER_STATUS: Tree = {
    "loadBalancer": {"ingress": [{"ip": "9.9.9.9"}, {"hostname": "lb.example"}]}
}


@pytest.mark.parametrize(
    ("resource", "obj", "expected"),
    [
        ("pods", pod(DONE, UP, **IS_READY), {"Status": "Running", "Ready": "1/2"}),
        ("pods", pod(DONE, UP), {"Status": "NotReady"}),
        ("pods", pod(DONE, FAILED, UP), {"Status": "Error"}),
        ("pods", pod(DONE, FAILED, phase="Failed"), {"Status": "Error", "Ready": "0/2"}),
        ("pods", pod(UP, inits=(SIDECAR,)), {"Status": "Running", "Ready": "2/2", "Restarts": "2"}),
        (
            "pods",
            pod(WAITING, inits=(SIDECAR, {**FAILED, "restartCount": 3})),
            {"Status": "Init:Error", "Ready": "1/2", "Restarts": "5"},
        ),
        (
            "pods",
            pod(UP, inits=({**SIDECAR, "started": False, "ready": False},), **WAS_INITIALIZED),
            {"Status": "Init:0/1", "Ready": "1/2", "Restarts": "2"},
        ),
        (
            "pods",
            {**pod(UP, reason="NodeLost"), "metadata": {"deletionTimestamp": "2026-01-02T03:00Z"}},
            {"Status": "Unknown"},
        ),
        (
            "nodes",
            {
                "metadata": {
                    "labels": {
                        "node-role.kubernetes.io/worker": "",
                        "kubernetes.io/role": "edge",
                        "node-role.kubernetes.io/": "",
                    }
                }
            },
            {"Status": "Unknown", "Roles": "edge,worker", "External-IP": "<none>"},
        ),
        ("services", {"spec": {"type": "LoadBalancer"}}, {"External-IP": "<pending>"}),
        (
            "services",
            {"spec": SERVICE, "status": LOAD_BALANCER_STATUS},
            {"External-IP": "9.9.9.9,lb.example,10.1.1.1"},
        ),
        (
            "services",
            {"spec": {"type": "ExternalName", "externalName": "db.example"}},
            {"External-IP": "db.example", "Cluster-IP": "<none>", "Port(s)": "<none>"},
        ),
        (
            "batch/jobs",
            {
                "spec": {"parallelism": 3},
                "status": {"succeeded": 1, "startTime": "2026-01-02T03:02:00Z"},
            },
            {"Status": "Running", "Completions": "1/1 of 3", "Duration": "2m5s"},
        ),
        (
            "batch/jobs",
            {
                "metadata": {"deletionTimestamp": "2026-01-02T03:00:00Z"},
                "spec": {"completions": 2},
                "status": {"conditions": [{"type": "Suspended", "status": "True"}]},
            },
            {"Status": "Terminating", "Completions": "0/2", "Duration": ""},
        ),
        (
            "autoscaling/horizontalpodautoscalers",
            hpa(on_cpu(averageUtilization=80), on_cpu(averageValue="2"), on_cpu()),
            {"Targets": "cpu: <unknown>/80%, cpu: <unknown>/2 + 1 more...", "MinPods": "<unset>"},
        ),
        (
            "autoscaling/horizontalpodautoscalers",
            hpa(
                {"type": "Pods", "pods": {"target": {"averageValue": "5"}}},
                {"type": "External", "external": {"target": {"averageValue": "7"}}},
                current=({"type": "Pods", "pods": {"current": {"averageValue": "4"}}},),
            ),
            {"Targets": "4/5, <unknown>/7 (avg)"},
        ),
        (
            "networking.k8s.io/ingresses",
            {
                "spec": {"rules": [{"host": f"{n}.example"} for n in "abcde"], "tls": [{}]},
                "status": LOAD_BALANCER_STATUS,
            },
            {
                "Hosts": "a.example,b.example,c.example + 2 more...",
                "Address": "9.9.9.9,lb.example",
                "Ports": "80, 443",
            },
        ),
        (
            "persistentvolumeclaims",
            {"status": {"phase": "Pending", "capacity": {"storage": "1Gi"}}},
            {"Status": "Pending", "Capacity": "", "VolumeMode": "<unset>"},
        ),
        (
            "persistentvolumes",
            {
                "spec": {
                    "claimRef": {"namespace": "a", "name": "b"},
                    "accessModes": ["ReadOnlyMany", "ReadWriteOnce"],
                }
            },
            {"Claim": "a/b", "Access Modes": "RWO,ROX"},
        ),
        (
            "events",
            {
                "eventTime": "2026-01-02T03:03:00.000000Z",
                "series": {"count": 7, "lastObservedTime": "2026-01-02T03:04:00.000000Z"},
                "involvedObject": {"kind": "Pod", "name": "web"},
                "reportingComponent": "kubelet",
                "reportingInstance": "n1",
            },
            {
                "Last Seen": "5s",
                "First Seen": "65s",
                "Count": 7,
                "Object": "pod/web",
                "Source": "kubelet, n1",
            },
        ),
    ],
)
def test_row_has_the_expected_cells(resource: str, obj: Tree, expected: Tree) -> None:
    group, _, plural = resource.rpartition("/")
    result = table.of([{"metadata": {}, **obj}], strategies.for_resource(group, plural), NOW)
    names = [column["name"] for column in result["columnDefinitions"]]
    cells = dict(zip(names, result["rows"][0]["cells"], strict=True))
    assert {name: cells[name] for name in expected} == expected


def test_row_of_a_terminal_pod_has_a_completed_condition() -> None:
    strategy = strategies.for_resource("", "pods")
    assert "conditions" not in table.row(pod(UP), strategy, NOW, include="None")
    [condition] = table.row(pod(DONE, phase="Failed"), strategy, NOW, include="None")["conditions"]
    assert condition == {
        "type": "Completed",
        "status": "True",
        "reason": "Failed",
        "message": "The pod failed.",
    }
