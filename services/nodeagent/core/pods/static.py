"""Static pods: pods that a node reads from manifest files. Pure.

Source: kubelet, pkg/kubelet/config/common.go.
"""

import hashlib
import json
from collections.abc import Iterator

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.schema.normalise import normalise

from .mirrors import HASH, SOURCE
from .references import referenced_names

UID_DIGITS = 32


def static_pod(tree: Json, file: str, node_name: str, release: Release = DEFAULT) -> Pod:
    """Build a static pod from its manifest. Raises ValueError if the manifest is invalid.

    Kubernetes: `tryDecodeSinglePod`, `applyDefaults`.
    """
    if (tree.get("apiVersion"), tree.get("kind")) != ("v1", "Pod"):
        raise ValueError("couldn't parse as pod: apiVersion must be v1, and kind Pod")
    # This also changes `tree` in place.
    if problems := normalise(scheme.load().types["core.v1.Pod"], tree):
        raise ValueError("; ".join(problem.message for problem in problems))
    meta = tree.setdefault("metadata", {})
    spec = tree.setdefault("spec", {})
    if not meta.get("name"):
        raise ValueError("invalid pod: name is needed for the pod")
    if not spec.get("containers"):
        raise ValueError("spec.containers: Required value")
    # The UID is a hash of the manifest, so an edited manifest describes a new pod.
    text = json.dumps([tree, node_name, file], sort_keys=True)
    uid = meta.get("uid") or hashlib.sha256(text.encode()).hexdigest()[:UID_DIGITS]
    annotations = meta.get("annotations", {}) | {SOURCE: "file", HASH: uid}
    identity = {
        "name": f"{meta['name']}-{node_name.lower()}",
        "uid": uid,
        "annotations": annotations,
    }
    tree["metadata"] = {"namespace": "default"} | meta | identity | {"resourceVersion": "0"}
    no_execute = {"operator": "Exists", "effect": "NoExecute"}
    tolerations = [*spec.get("tolerations", ()), no_execute]
    tree["spec"] = {"enableServiceLinks": True} | spec
    tree["spec"] |= {"nodeName": node_name, "tolerations": tolerations}
    tree["status"] = {"phase": "Pending"}
    pod = msgspec.convert(tree, Pod)
    if resource := next(_references(pod, release), ""):
        raise ValueError(f"static pods may not reference {resource}")
    return pod


def _references(pod: Pod, release: Release) -> Iterator[str]:
    """Yield the API resources that a pod references; static pods may not have any."""
    maps, secrets = referenced_names(pod)
    if pod.spec.service_account_name:
        yield "serviceaccounts"
    if secrets:
        yield "secrets"
    if maps:
        yield "configmaps"
    if pod.spec.resource_claims:
        yield "resourceclaims"
    for volume in pod.spec.volumes:
        if volume.persistent_volume_claim or volume.ephemeral:
            yield "persistentvolumeclaims"
        if volume.csi:
            yield "csidrivers (via CSI volumes)"
        if not volume.projected:
            continue
        for source in volume.projected.sources:
            if source.service_account_token:
                yield "serviceaccounts (via projected volumes)"
            if source.cluster_trust_bundle and not release.predates("1.37"):
                yield "clustertrustbundles"
            if source.pod_certificate and not release.predates("1.37"):
                yield "podcertificates"
