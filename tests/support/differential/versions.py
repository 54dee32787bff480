"""The theme of the CRDs in `crds.py`: all that makes a controller choose one of their versions."""

from . import crds
from .draws import Draw, Theme
from .steps import HOME, Step


def versions(draw: Draw) -> Theme:
    kind = draw.one(*crds.VERSIONS)
    api_version, plural = crds.RESOURCES[kind]
    _, names = crds.VERSIONS[kind]
    group = api_version.partition("/")[0]
    owner = Step("create", "ConfigMap", "owner", {})

    def create(kind: str, name: str) -> Step:
        ref = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner"}
        metadata = {"ownerReferences": [ref | {"uid": "uid:ConfigMap/owner"}]}
        body = {"metadata": metadata, "spec": crds.spec(kind)}
        return Step("create", kind, name, body, settles=False)

    def dependent() -> Step:
        ref = {"apiVersion": api_version, "kind": kind, "name": "a", "uid": f"uid:{kind}/a"}
        return Step("create", "ConfigMap", "dependent", {"metadata": {"ownerReferences": [ref]}})

    def hpa() -> Step:
        """It needs no metrics to scale up to its minimum."""
        target = {"apiVersion": f"{group}/{draw.one(*names)}", "kind": kind, "name": "a"}
        spec = {"scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 2}
        return Step("create", "HorizontalPodAutoscaler", "hpa", {"spec": spec})

    limit = {"spec": {"hard": {f"count/{plural}.{group}": "9"}}}
    return [owner, *(create(each, "a") for each in crds.VERSIONS), dependent()], [
        *[lambda: Step("delete", "ConfigMap", "owner", {"propagationPolicy": "Orphan"})] * 2,
        *[lambda: draw.delete(kind, "a"), hpa] * 2,
        lambda: draw.one(owner, draw.delete("ConfigMap", "owner")),
        lambda: create(kind, draw.one("a", "b")),
        # Row "DELETE" of docs/differences.md: a terminating Sack would keep the fields of v1.
        lambda: Step("finalize", kind.replace("Sack", "Tin"), "a"),
        lambda: Step("create", "ResourceQuota", "quota", limit),
        lambda: draw.one(dependent(), draw.delete("Namespace", HOME)),
    ]
