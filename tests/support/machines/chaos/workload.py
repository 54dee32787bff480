"""The workloads of a chaos run: a web server on each machine, and a StatefulSet of witness pods.

A witness pod holds a lock on a file shared by all machines for as long as it runs, even while
frozen or partitioned. So the kernel's lock, not the cluster's status, shows whether an ordinal runs
twice.
"""

from pathlib import Path

from pybernetes.machinery.resource import Json
from tests.support.chaos.workload import STATEFULSET

from ..clusters import IMAGE

WEB = "web"
WEB_PORT = 8080
REPLICAS = 3
WITNESS = """
exec 9>> "/witness/ordinal.$POD_NAME"
flock -n 9
case $? in
  0) echo "started $POD_NAME" >> /witness/events ;;
  1) echo "ordinal-twice $POD_NAME" >> /witness/events ;;
  *) exit 1 ;;
esac
trap 'sleep 1; exit 0' TERM
sleep 3600 & wait
"""
SERVER = f"""
hostname > /tmp/index.html
trap 'exit 0' TERM
httpd -f -p {WEB_PORT} -h /tmp & wait
"""


def web() -> Json:
    """Return a Deployment whose pods prefer different machines and respond with their names."""
    container = {
        "command": ["sh", "-c", SERVER],
        "readinessProbe": {"tcpSocket": {"port": WEB_PORT}, "periodSeconds": 1},
    }
    return _workload("Deployment", WEB, container, [])


def witnesses(directory: Path) -> Json:
    """Return the StatefulSet, whose pods report to the file `events` of a directory."""
    container = {
        "command": ["sh", "-c", WITNESS],
        "env": [{"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "volumeMounts": [{"name": "witness", "mountPath": "/witness"}],
    }
    volume = {"name": "witness", "hostPath": {"path": str(directory)}}
    stateful_set = _workload("StatefulSet", STATEFULSET, container, [volume])
    stateful_set["spec"]["podManagementPolicy"] = "Parallel"
    return stateful_set


def _workload(kind: str, name: str, container: Json, volumes: list[Json]) -> Json:
    labels = {"app": name}
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": labels},
    }
    pod = {
        "terminationGracePeriodSeconds": 3,
        "topologySpreadConstraints": [spread],
        "containers": [{"name": name, "image": IMAGE, **container}],
        "volumes": volumes,
    }
    spec = {
        "replicas": REPLICAS,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
