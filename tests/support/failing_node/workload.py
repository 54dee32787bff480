"""The pods and Services of the comparison, and what the API says about them and the victim.

Each pod echoes what it receives. Values are text that does not depend on times or addresses.
"""

import json
from typing import Any

from tests.support import image_layers
from tests.support.machines.api import NAMESPACE, NODES, PODS

from .clusters import HEALTHY, VICTIM, TwoNodes

IMAGE = "localhost:1/echo:1"
PORT = 8080
SERVICES = f"/api/v1/namespaces/{NAMESPACE}/services"
SLICES = f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"
EVENTS = f"/api/v1/namespaces/{NAMESPACE}/events"

NEAR = "near"
"""The pod on the healthy node. The other pods are on the victim."""
FAR = "far"
"""A pod that tolerates all taints."""
ONCE = "once"
"""A pod that tolerates all taints, and has `restartPolicy: Never`."""
EVICTED = "evicted"
"""A pod with the default tolerations."""
NODE_PORTS = {NEAR: 30_001, FAR: 30_002}
"""These two pods each have a Service of the same name."""

PLACES = ("disk", "memory", "tmp")
"""At each start, a container adds a line to a file in an emptyDir of each medium, and in itself."""
SCRIPT = f"""
for place in {" ".join(PLACES)}; do echo $place >>/$place/starts; done
exec busybox nc -ll -p {PORT} -e /bin/cat
"""
EXEC_RIGHTS = ("--resource=pods,pods/exec", "--verb=get,create")
SERVICE_ACCOUNT = f"system:serviceaccount:{NAMESPACE}:default"

Json = dict[str, Any]


def image() -> bytes:
    scratch = image_layers.layer(image_layers.folder("tmp", 0o1777))
    return image_layers.archive(IMAGE, image_layers.busybox(), scratch, Env=["PATH=/bin"])


def get(cluster: TwoNodes, path: str) -> Json:
    """Return an object or a list; {} if there is none."""
    status, body = cluster.request("GET", path)
    assert status in (200, 404), body
    return json.loads(body) if status == 200 else {}


def create_services(cluster: TwoNodes) -> None:
    """Create the Services, and let the default ServiceAccount exec."""
    for name, node_port in NODE_PORTS.items():
        ports = [{"port": PORT, "nodePort": node_port}]
        spec = {"type": "NodePort", "selector": {"app": name}, "ports": ports}
        _create(cluster, SERVICES, {"metadata": {"name": name}, "spec": spec})
    cluster.machine.kubectl("create", "role", "exec", *EXEC_RIGHTS)
    subject = f"--user={SERVICE_ACCOUNT}"
    cluster.machine.kubectl("create", "rolebinding", "exec", "--role=exec", subject)


def create_pod(cluster: TwoNodes, name: str) -> None:
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", SCRIPT],
        "env": [{"name": "POD", "value": name}],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 10},
        "volumeMounts": [
            {"name": "disk", "mountPath": "/disk"},
            {"name": "memory", "mountPath": "/memory"},
        ],
    }
    spec = {
        "nodeSelector": {"kubernetes.io/hostname": HEALTHY if name == NEAR else VICTIM},
        "containers": [container],
        "volumes": [
            {"name": "disk", "emptyDir": {}},
            {"name": "memory", "emptyDir": {"medium": "Memory"}},
        ],
        "tolerations": [] if name == EVICTED else [{"operator": "Exists"}],
        "restartPolicy": "Never" if name == ONCE else "Always",
        "terminationGracePeriodSeconds": 1,
    }
    _create(cluster, PODS, {"metadata": {"name": name, "labels": {"app": name}}, "spec": spec})


def _create(cluster: TwoNodes, path: str, manifest: Json) -> None:
    status, body = cluster.request("POST", path, manifest)
    assert status == 201, body


def state(cluster: TwoNodes) -> dict[str, object]:
    """Return what the API says about the victim, its pods and their Service."""
    node = get(cluster, f"{NODES}/{VICTIM}")
    taints = node["spec"].get("taints", ())
    result: dict[str, object] = {
        "node": _conditions(node),
        "taints": sorted(f"{taint['key']}:{taint['effect']}" for taint in taints),
        "endpoints": _endpoints(cluster),
    }
    for name in (FAR, ONCE, EVICTED):
        pod = get(cluster, f"{PODS}/{name}")
        result[name] = _describe_pod(pod) if pod else None
    return result


def boot_id(cluster: TwoNodes) -> str:
    return str(get(cluster, f"{NODES}/{VICTIM}")["status"]["nodeInfo"]["bootID"])


def event_counts(cluster: TwoNodes) -> dict[tuple[str, str], int]:
    """Return how often each event has occurred, by the object's name and the type and reason."""
    counts: dict[tuple[str, str], int] = {}
    for event in get(cluster, EVENTS)["items"]:
        key = (event["involvedObject"]["name"], f"{event['type']} {event['reason']}")
        counts[key] = counts.get(key, 0) + (event.get("count") or 1)
    return counts


def starts(cluster: TwoNodes) -> list[str]:
    """Return the name of each of the PLACES of FAR, once for each start that it remembers."""
    files = [f"/{place}/starts" for place in PLACES]
    return cluster.machine.kubectl("exec", FAR, "--", "cat", *files).split()


def _conditions(resource: Json) -> dict[str, str]:
    return {
        condition["type"]: f"{condition['status']} {condition.get('reason', '')}".strip()
        for condition in resource["status"].get("conditions", ())
    }


def _describe_pod(pod: Json) -> Json:
    description = {"phase": pod["status"]["phase"], **_conditions(pod)}
    if "deletionTimestamp" in pod["metadata"]:
        description["phase"] += ", deleted"
    for container in pod["status"].get("containerStatuses", ()):
        description["ready"] = container["ready"]
        description["restartCount"] = container["restartCount"]
        description["state"] = _describe_state(container["state"])
        description["lastState"] = _describe_state(container.get("lastState", {}))
    return description


def _describe_state(container_state: Json) -> str:
    words = list(container_state)
    for details in container_state.values():
        words += [str(details[key]) for key in ("reason", "exitCode") if key in details]
    return " ".join(words)


def _endpoints(cluster: TwoNodes) -> list[list[str]]:
    """Return the true conditions of each endpoint of the Service FAR."""
    slices = get(cluster, f"{SLICES}?labelSelector=kubernetes.io/service-name={FAR}")["items"]
    return [
        sorted(name for name, is_true in endpoint["conditions"].items() if is_true)
        for endpoint_slice in slices
        for endpoint in endpoint_slice.get("endpoints") or ()
    ]
