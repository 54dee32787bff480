"""Creates a pod's ResourceClaims from their templates, and reserves those that it uses.

An `entry` is an item of the pod's `spec.resourceClaims`.

Source: Kubernetes pkg/controller/resourceclaim/controller.go (syncPod). Differs: a terminated pod
gets no new ResourceClaims.
"""

from collections.abc import Iterator, Mapping

from pybernetes.api.core_v1 import Pod, PodResourceClaim
from pybernetes.api.resource_v1 import ResourceClaim, ResourceClaimTemplate
from pybernetes.machinery import owners
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_claims

from .. import pods
from ..actions import Action, Create, Patch, RecordEvent, WriteEvents, tree_of

POD_CLAIM_NAME = "resource.kubernetes.io/pod-claim-name"
"""On generated ResourceClaims: the name of the entry in the pod's spec.resourceClaims."""
NAME_PREFIX_MAX = 57
"""The longest generateName prefix; a hyphen and five characters follow."""
FAILED_REASON = "FailedResourceClaimCreation"


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    pod: Pod
    claims: Mapping[str, ResourceClaim]
    """By name: the ResourceClaims that the pod references or owns."""
    templates: Mapping[str, ResourceClaimTemplate]


def reconcile(observed: Observed) -> Iterator[Action]:
    """Create missing ResourceClaims, record their names in the pod status, and reserve them.

    Kubernetes: `syncPod`.
    """
    pod = observed.pod
    if pod.metadata.deletion_timestamp is not None or pods.is_terminal(pod):
        return
    claim_names: dict[str, str] = {}
    for entry in pod.spec.resource_claims:
        if entry.resource_claim_template_name is None or _is_resolved(observed, entry):
            continue
        generated = _generated_claim(observed, entry)
        if generated is None:
            # A later reconcile finds the new ResourceClaim, and records its generated name.
            yield _create(observed, entry, entry.resource_claim_template_name)
        else:
            claim_names[entry.name] = generated.metadata.name
    if claim_names:
        statuses = {stored.name: tree_of(stored) for stored in pod.status.resource_claim_statuses}
        statuses |= {
            entry_name: {"name": entry_name, "resourceClaimName": claim_name}
            for entry_name, claim_name in claim_names.items()
        }
        status: Json = {"resourceClaimStatuses": [*statuses.values()]}
        yield Patch(pod, {"status": status}, subresource="status")
    if pod.spec.node_name:
        yield from _reserve(observed)


def _is_resolved(observed: Observed, entry: PodResourceClaim) -> bool:
    """Whether the pod's status names an existing ResourceClaim of the pod, or says none is
    needed.
    """
    name = device_claims.claim_name(observed.pod, entry)  # None if the status lacks the entry
    if name == "":  # the status says that the entry needs no ResourceClaim
        return True
    claim = observed.claims.get(name or "")
    return claim is not None and device_claims.is_usable_by(claim, observed.pod, entry)


def _generated_claim(observed: Observed, entry: PodResourceClaim) -> ResourceClaim | None:
    """Return a ResourceClaim that was generated but is not in the pod's status yet.

    Kubernetes: `findPodResourceClaim`.
    """
    for claim in observed.claims.values():
        is_owned = device_claims.owner_uid(claim) == observed.pod.metadata.uid
        if is_owned and claim.metadata.annotations.get(POD_CLAIM_NAME) == entry.name:
            return claim
    return None


def _create(
    observed: Observed, entry: PodResourceClaim, template_name: str
) -> Create | RecordEvent:
    """Create a ResourceClaim from a template, or report that the template is missing.

    Kubernetes: `handleClaim`.
    """
    pod = observed.pod
    template = observed.templates.get(template_name)
    prefix = f"PodResourceClaim {entry.name}"
    if template is None:
        error = f'resourceclaimtemplate.resource.k8s.io "{template_name}" not found'
        return RecordEvent(
            pod,
            "Warning",
            FAILED_REASON,
            f'{prefix}: resource claim template "{template_name}": {error}',
        )
    # The pod is the controller, but must not get the blockOwnerDeletion that `controller=True`
    # would add here. So the `controller` field is set by hand below.
    owner_ref = owners.reference(
        Pod.resource, pod.metadata.name, pod.metadata.uid, controller=False
    )
    meta: Json = {
        "generateName": _name_prefix(pod.metadata.name, entry.name),
        "namespace": pod.metadata.namespace,
        "labels": dict(template.spec.metadata.labels),
        "annotations": {**template.spec.metadata.annotations, POD_CLAIM_NAME: entry.name},
        "ownerReferences": [{**owner_ref, "controller": True}],
    }
    tree = {"metadata": meta, "spec": tree_of(template.spec.spec)}
    # Only a failure records an Event.
    failed = f"{prefix}: create ResourceClaim : {{error}}"
    events = WriteEvents(
        pod, reason="", message="", reason_failed=FAILED_REASON, message_failed=failed
    )
    return Create(ResourceClaim, tree, events)


def _name_prefix(pod_name: str, entry_name: str) -> str:
    """Return the generateName prefix; if too long, both parts are truncated in proportion."""
    base = f"{pod_name}-{entry_name}-"
    if len(base) <= NAME_PREFIX_MAX:
        return base
    parts = (name[: len(name) * NAME_PREFIX_MAX // len(base)] for name in (pod_name, entry_name))
    return "-".join(parts)


def _reserve(observed: Observed) -> Iterator[Patch]:
    """Reserve allocated ResourceClaims for a pod that bypassed the scheduler.

    Kubernetes: `reserveFor`.
    """
    pod = observed.pod
    for entry in pod.spec.resource_claims:
        claim = observed.claims.get(device_claims.claim_name(pod, entry) or "")
        if claim is None or claim.status.allocation is None:
            continue
        if claim.metadata.deletion_timestamp is not None or device_claims.is_reserved(claim, pod):
            continue
        if not device_claims.is_usable_by(claim, pod, entry):  # it was not generated for this pod
            continue
        yield Patch(claim, device_claims.reservation(claim, pod), subresource="status")
