"""Manifests of VolumeSnapshots, their CRDs, and the PVCs and pods that use them."""

from typing import Any

from pybernetes.contracts import local_volumes
from pybernetes.machinery.resource import Json

GROUP = local_volumes.SNAPSHOT_GROUP


def crds() -> list[Json]:
    return [
        _crd("VolumeSnapshotClass", "volumesnapshotclasses", "Cluster"),
        _crd("VolumeSnapshotContent", "volumesnapshotcontents", "Cluster"),
        _crd("VolumeSnapshot", "volumesnapshots", "Namespaced"),
    ]


def _crd(kind: str, plural: str, scope: str) -> Json:
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True}
    version |= {"schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}}
    names = {"kind": kind, "plural": plural}
    spec = {"group": GROUP, "names": names, "scope": scope, "versions": [version]}
    result = tree("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.{GROUP}", spec)
    result["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved, a test"}
    return result


def tree(api_version: str, kind: str, name: str, spec: Json) -> Json:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def claim(name: str, *, clone: str = "", restore: str = "") -> Json:
    spec: Json = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    if clone:
        spec["dataSource"] = {"kind": "PersistentVolumeClaim", "name": clone}
    if restore:
        spec["dataSourceRef"] = {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": restore}
    return tree("v1", "PersistentVolumeClaim", name, spec)


def pod(name: str, **spec: Any) -> Json:
    """Return a pod that mounts the PVC of the same name."""
    mounts = [{"name": "data", "mountPath": "/data"}]
    spec["containers"] = [{"name": "main", "image": "any", "volumeMounts": mounts}]
    spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    return tree("v1", "Pod", name, spec | {"terminationGracePeriodSeconds": 0})


def snapshot(name: str, content: str = "", **spec: Any) -> Json:
    key = "volumeSnapshotContentName" if content else "persistentVolumeClaimName"
    spec["source"] = {key: content or "data"}
    return tree(f"{GROUP}/v1", "VolumeSnapshot", name, spec)
