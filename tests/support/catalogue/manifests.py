"""Reads the catalogue's manifests, which are YAML without the boilerplate.

A line that ends with `# bug` is only in the buggy application, and one that ends with `# fix` only
in its twin. These may be left out:

- `apiVersion`
- the labels and the selector, which are `app: NAME`
- a Service's ports: 8080
- a container's name and image: `main`, and `images.APP`, whose entrypoint is `programs/web.py`
- a small CPU request, without which a container starves on a busy machine
- a pod's grace period, which is short
"""

from typing import Any

import yaml

from .images import APP

Json = dict[str, Any]

PORT = 8080
GRACE_S = 1
GROUPS = {
    "apps/v1": ("Deployment", "StatefulSet"),
    "batch/v1": ("Job",),
    "discovery.k8s.io/v1": ("EndpointSlice",),
    "policy/v1": ("PodDisruptionBudget",),
    "rbac.authorization.k8s.io/v1": ("Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"),
}
CLUSTER_SCOPED = ("Namespace", "PersistentVolume", "ClusterRole", "ClusterRoleBinding")


def parse(text: str, *, is_fixed: bool) -> list[Json]:
    """Return the objects of the buggy application or its twin, as they are written."""
    other_marker = "# bug" if is_fixed else "# fix"
    lines = [line for line in text.splitlines() if not line.endswith(other_marker)]
    return [tree for tree in yaml.safe_load_all("\n".join(lines)) if tree]


def api_version(kind: str) -> str:
    return next((version for version, kinds in GROUPS.items() if kind in kinds), "v1")


def collection_path(kind: str, namespace: str) -> str:
    """Return the path at which the API serves a kind."""
    version = api_version(kind)
    root = "/api/v1" if version == "v1" else f"/apis/{version}"
    scope = "" if kind in CLUSTER_SCOPED else f"/namespaces/{namespace}"
    return f"{root}{scope}/{kind.lower()}s"


def complete(tree: Json) -> None:
    """Add the boilerplate to an object."""
    kind = tree["kind"]
    tree["apiVersion"] = api_version(kind)
    labels = {"app": tree["metadata"]["name"]}
    if kind == "Service":
        spec = tree.setdefault("spec", {})
        spec.setdefault("selector", labels)
        spec.setdefault("ports", [{"port": PORT}])
    elif kind == "Pod":
        _complete_pod(tree, labels)
    elif kind in ("Deployment", "StatefulSet", "Job"):
        template = tree["spec"]["template"]
        _complete_pod(template, labels)
        if kind != "Job":
            tree["spec"]["selector"] = {"matchLabels": template["metadata"]["labels"]}


def _complete_pod(pod: Json, labels: dict[str, str]) -> None:
    metadata = pod.setdefault("metadata", {})
    metadata["labels"] = {**labels, **metadata.get("labels", {})}
    spec = pod["spec"]
    spec.setdefault("terminationGracePeriodSeconds", GRACE_S)
    for container in (*spec.get("initContainers", ()), *spec["containers"]):
        container.setdefault("name", "main")
        container.setdefault("image", APP)
        container.setdefault("resources", {"requests": {"cpu": "20m"}})
        container.setdefault("terminationMessagePolicy", "FallbackToLogsOnError")
