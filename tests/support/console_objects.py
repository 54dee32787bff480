"""Generated objects for tests and benchmarks of the console's model."""

from collections.abc import Iterator
from typing import Any

from pybernetes.console.core.model import Model
from pybernetes.diagnosis.core.snapshot import KINDS
from pybernetes.machinery.resource import Json

from . import builders
from .scenes import CREATED, tree, typed


def node(name: str, ready: str = "True", **spec: Any) -> Json:
    """Return a node with 4 cores and 8 GiB."""
    conditions = [{"type": "Ready", "status": ready}]
    status = builders.node_tree()["status"] | {"conditions": conditions}
    return tree("Node", name, spec=spec, status=status)


def pod(
    name: str,
    owner: Json | None = None,
    *,
    waiting: str = "",
    labels: Json | None = None,
    node: str = "node-1",
    **spec: Any,
) -> Json:
    """Return a pod that requests a core and 1 GiB. It is ready, unless `waiting` is a reason."""
    state = {"waiting": {"reason": waiting}} if waiting else {"running": {"startedAt": CREATED}}
    status = {
        "phase": "Pending" if waiting else "Running",
        "conditions": [
            {"type": "Ready", "status": str(not waiting), "lastTransitionTime": CREATED}
        ],
        "containerStatuses": [{"name": "main", "ready": not waiting, "state": state}],
    }
    resources = {"requests": {"cpu": "1", "memory": "1Gi"}}
    container = {"name": "main", "ports": [{"containerPort": 80}], "resources": resources}
    spec = {"nodeName": node, "containers": [container]} | spec
    return tree("Pod", name, owner, metadata={"labels": labels or {}}, spec=spec, status=status)


def workload(
    kind: str, name: str, replicas: int = 1, owner: Json | None = None, **status: Any
) -> Json:
    """Return a workload of pods with the label `app=NAME`; by default all of them are ready."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": builders.pod_tree()["spec"]}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    counts = ("replicas", "readyReplicas", "updatedReplicas", "availableReplicas")
    return tree(kind, name, owner, spec=spec, status=dict.fromkeys(counts, replicas) | status)


def replica_set(deployment: Json, revision: int, replicas: int = 1) -> Json:
    """Return one revision of a Deployment."""
    result = workload(
        "ReplicaSet", f"{deployment['metadata']['name']}-{revision}", replicas, deployment
    )
    result["metadata"]["annotations"] = {"deployment.kubernetes.io/revision": str(revision)}
    result["spec"]["template"] = deployment["spec"]["template"]
    return result


def service(name: str, app: str = "") -> Json:
    """Return a Service for the pods with the label `app`, which defaults to its name."""
    return tree("Service", name, spec={"selector": {"app": app or name}, "ports": [{"port": 80}]})


def ingress(name: str, service: str) -> Json:
    """Return an Ingress for the host NAME.test."""
    paths = [{"backend": {"service": {"name": service, "port": {"number": 80}}}}]
    return tree(
        "Ingress", name, spec={"rules": [{"host": f"{name}.test", "http": {"paths": paths}}]}
    )


def application(name: str, replicas: int = 1, nodes: range = range(1, 2)) -> Iterator[Json]:
    """Yield a healthy Service, Deployment, ReplicaSet and its pods."""
    deployment = workload("Deployment", name, replicas)
    owner = replica_set(deployment, 1, replicas)
    yield from (service(name), deployment, owner)
    labels = {"app": name, "pod-template-hash": f"{name}-1"}
    for number in range(replicas):
        yield pod(
            f"{name}-1-{number}", owner, labels=labels, node=f"node-{nodes[number % len(nodes)]}"
        )


def put(model: Model, *objects: Json) -> None:
    """Add or replace objects."""
    for new in map(typed, objects):
        model.apply(model.snapshot.get(type(new), new.metadata.namespace, new.metadata.name), new)


def model_of(*objects: Json) -> Model:
    """Return the model of a user who may list everything."""
    model = Model()
    for kind in KINDS:
        model.set_readable(kind, [""])
    put(model, *objects)
    return model
