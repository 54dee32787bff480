"""The steps of a history, as plain values.

In names and bodies, `$` stands for the history's prefix, and `uid:KIND/NAME` for the UID of the
object that the history last created with that name.
"""

from dataclasses import dataclass
from typing import Any

import orjson

from . import crds

Json = dict[str, Any]

RESOURCES = {
    "Namespace": ("v1", "namespaces"),
    "Node": ("v1", "nodes"),
    "PersistentVolume": ("v1", "persistentvolumes"),
    "StorageClass": ("storage.k8s.io/v1", "storageclasses"),
    "ConfigMap": ("v1", "configmaps"),
    "Pod": ("v1", "pods"),
    "Service": ("v1", "services"),
    "Endpoints": ("v1", "endpoints"),
    "PersistentVolumeClaim": ("v1", "persistentvolumeclaims"),
    "ResourceQuota": ("v1", "resourcequotas"),
    "Deployment": ("apps/v1", "deployments"),
    "ReplicaSet": ("apps/v1", "replicasets"),
    "StatefulSet": ("apps/v1", "statefulsets"),
    "DaemonSet": ("apps/v1", "daemonsets"),
    "ControllerRevision": ("apps/v1", "controllerrevisions"),
    "Job": ("batch/v1", "jobs"),
    "PodDisruptionBudget": ("policy/v1", "poddisruptionbudgets"),
    "EndpointSlice": ("discovery.k8s.io/v1", "endpointslices"),
    "HorizontalPodAutoscaler": ("autoscaling/v2", "horizontalpodautoscalers"),
    **crds.RESOURCES,
}
CLUSTER_SCOPED = ("Namespace", "Node", "PersistentVolume", "StorageClass")
HOME, ELSEWHERE = "$-home", "$-elsewhere"
"""The namespaces of a history."""
SHARED_NODE = "shared"
"""Runs the pods that ask for no node, or for one that is lost."""
FINALIZER = "example.com/keep"
COST = "controller.kubernetes.io/pod-deletion-cost"
"""Pods that can be told apart get different costs, or chance would decide a scale-down."""


@dataclass(frozen=True)
class Step:
    """One thing that a user or a node does.

    Verbs: `create`, `patch`, `delete` and `evict` are requests. `copy` creates an object again in
    the other namespace, with its owner references. `finalize` adds FINALIZER to an object and
    `release` removes it from all. `exit` ends a pod with the code in `body`. While
    `hold` is on, terminating pods stay. `lose` makes a node unreachable, or ends that.
    """

    verb: str
    kind: str = ""
    name: str | int = ""
    """A number picks one of the kind's objects, as they were when the cluster last settled."""
    body: Any = None
    namespace: str = HOME
    settles: bool = True
    """Whether the next step waits for the controllers."""

    def __str__(self) -> str:
        words = [self.verb, self.kind, f"#{self.name}" if isinstance(self.name, int) else self.name]
        words += [f"in {self.namespace}"] * (self.namespace != HOME)
        words += [orjson.dumps(self.body).decode()] * (self.body is not None)
        words += ["(and at once)"] * (not self.settles)
        return " ".join(filter(None, words))


def path_of(kind: str, namespace: str = "", name: str = "") -> str:
    version, plural = RESOURCES[kind]
    root = "/api/v1" if version == "v1" else f"/apis/{version}"
    scope = f"/namespaces/{namespace}" if namespace and kind not in CLUSTER_SCOPED else ""
    return f"{root}{scope}/{plural}/{name}".rstrip("/")


def pod_template(
    app: str, image: str = "app:1", node: str = "", memory: str = "1Gi", **spec: Any
) -> Json:
    """Return a pod template. The image `broken` never gets ready, and `pending` no node."""
    container = {
        "name": "main",
        "image": image,
        "ports": [{"name": "http", "containerPort": 8000 + len(image)}],
        "resources": {"requests": {"cpu": "100m", "memory": memory}},
    }
    annotations = {COST: str(sum(image.encode())), **({"node": node} if node else {})}
    return {
        "metadata": {"labels": {"app": app}, "annotations": annotations},
        "spec": {"containers": [container], **spec},
    }
