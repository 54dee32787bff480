"""The DRA ResourceClaims that a pod uses; shared by controllers and the scheduler.

`pod` is a typed Pod, and `claim` a typed ResourceClaim. An `entry` is an item of a pod's
`spec.resourceClaims`.

Source: Kubernetes staging/src/k8s.io/dynamic-resource-allocation/resourceclaim/resourceclaim.go.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from pybernetes.machinery.resource import Json

EXTENDED_CLAIM = "resource.kubernetes.io/extended-resource-claim"
"""The annotation of a ResourceClaim that the scheduler creates for a pod's extended resources."""


def claim_name(pod: Any, entry: Any) -> str | None:
    """Return the ResourceClaim name for an entry of `spec.resourceClaims`.

    None if the claim has not been created yet; empty if the entry needs no claim.
    """
    if entry.resource_claim_name is not None:
        return str(entry.resource_claim_name)
    for claim_status in pod.status.resource_claim_statuses:
        if claim_status.name == entry.name:
            return claim_status.resource_claim_name or ""
    return None


def claim_keys(pod: Any) -> Iterator[str]:
    """Yield namespace/name of each ResourceClaim in a pod's spec or status."""
    names = [claim_name(pod, entry) for entry in pod.spec.resource_claims]
    if (extended := pod.status.extended_resource_claim_status) is not None:
        names.append(extended.resource_claim_name)
    for name in filter(None, names):
        yield f"{pod.metadata.namespace}/{name}"


def is_usable_by(claim: Any, pod: Any, entry: Any) -> bool:
    """Whether a pod may use the claim: one created from a template belongs to a single pod."""
    return entry.resource_claim_name is not None or owner_uid(claim) == pod.metadata.uid


def owner_uid(claim: Any) -> str:
    """Return the UID of the pod that owns a ResourceClaim; empty if there is none."""
    for ref in claim.metadata.owner_references:
        if ref.controller and (ref.api_version, ref.kind) == ("v1", "Pod"):
            return str(ref.uid)
    return ""


def is_reserved(claim: Any, pod: Any) -> bool:
    """Whether a pod is listed in the claim's `status.reservedFor`."""
    return any(consumer.uid == pod.metadata.uid for consumer in claim.status.reserved_for)


def reservation(claim: Any, pod: Any) -> Json:
    """Return the status patch that adds a pod to the claim's `reservedFor`."""
    consumer = {"resource": "pods", "name": pod.metadata.name, "uid": pod.metadata.uid}
    reserved = msgspec.to_builtins(claim.status.reserved_for)
    return {"status": {"reservedFor": [*reserved, consumer]}}


def tolerates(toleration: Any, taint: Any) -> bool:
    """Whether a toleration covers a taint of a device. Source: devicetoleration.go."""
    if toleration.effect not in ("", taint.effect) or toleration.key not in ("", taint.key):
        return False
    if toleration.operator == "Exists":
        return True
    return toleration.operator in ("", "Equal") and toleration.value == taint.value
