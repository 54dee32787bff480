"""Creates a pod's ResourceClaims from their templates, and reserves those that it uses.

Source: Kubernetes pkg/controller/resourceclaim/controller.go (syncPod). Differs: a terminated pod
gets no new ResourceClaims.
"""

from collections.abc import Iterator, Mapping

from pybernetes.api.core_v1 import Pod, PodResourceClaim
from pybernetes.api.resource_v1 import ResourceClaim, ResourceClaimTemplate
from pybernetes.machinery import device_claims, owners
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import Action, Create, Patch, RecordEvent, WriteEvents, tree_of

MADE_FOR = "resource.kubernetes.io/pod-claim-name"
"""On generated ResourceClaims: the name of the entry in the pod's spec.resourceClaims."""
BASE_MAX = 57
"""The longest generateName prefix; a hyphen and five characters follow."""
FAILED = "FailedResourceClaimCreation"


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    pod: Pod
    claims: Mapping[str, ResourceClaim]
    """By name: the ResourceClaims that the pod references or owns."""
    templates: Mapping[str, ResourceClaimTemplate]


def reconcile(seen: Observed) -> Iterator[Action]:
    """Create missing ResourceClaims, record their names in the pod status, and reserve them."""
    pod = seen.pod
    if pod.metadata.deletion_timestamp is not None or pods.is_terminal(pod):
        return
    found: dict[str, str] = {}
    for entry in pod.spec.resource_claims:
        if entry.resource_claim_template_name is None or _is_settled(seen, entry):
            continue
        made = _made_for(seen, entry)
        if made is None:
            yield _create(seen, entry, entry.resource_claim_template_name)
        else:
            found[entry.name] = made.metadata.name
    if found:
        told = {each.name: tree_of(each) for each in pod.status.resource_claim_statuses}
        told |= {name: {"name": name, "resourceClaimName": claim} for name, claim in found.items()}
        status: Json = {"resourceClaimStatuses": [*told.values()]}
        yield Patch(pod, {"status": status}, subresource="status")
    if pod.spec.node_name:
        yield from _reserve(seen)


def _is_settled(seen: Observed, entry: PodResourceClaim) -> bool:
    """Whether the pod's status resolves this entry, and the ResourceClaim exists."""
    name = device_claims.claim_name(seen.pod, entry)
    claim = seen.claims.get(name or "")
    return name == "" or (claim is not None and device_claims.is_usable_by(claim, seen.pod, entry))


def _made_for(seen: Observed, entry: PodResourceClaim) -> ResourceClaim | None:
    """Return a ResourceClaim that was generated but is not in the pod's status yet."""
    for claim in seen.claims.values():
        is_ours = device_claims.owner_uid(claim) == seen.pod.metadata.uid
        if is_ours and claim.metadata.annotations.get(MADE_FOR) == entry.name:
            return claim
    return None


def _create(seen: Observed, entry: PodResourceClaim, name: str) -> Create | RecordEvent:
    pod, template = seen.pod, seen.templates.get(name)
    text = f"PodResourceClaim {entry.name}"
    if template is None:
        why = f'resourceclaimtemplate.resource.k8s.io "{name}" not found'
        return RecordEvent(
            pod, "Warning", FAILED, f'{text}: resource claim template "{name}": {why}'
        )
    of_pod = owners.reference(Pod.resource, pod.metadata.name, pod.metadata.uid, controller=False)
    meta: Json = {
        "generateName": _base(pod.metadata.name, entry.name),
        "namespace": pod.metadata.namespace,
        "labels": dict(template.spec.metadata.labels),
        "annotations": {**template.spec.metadata.annotations, MADE_FOR: entry.name},
        "ownerReferences": [{**of_pod, "controller": True}],
    }
    tree = {"metadata": meta, "spec": tree_of(template.spec.spec)}
    failed = f"{text}: create ResourceClaim : {{error}}"
    said = WriteEvents(pod, "", "", reason_failed=FAILED, message_failed=failed)
    return Create(ResourceClaim, tree, said)


def _base(pod: str, entry: str) -> str:
    """Return the generateName prefix; if too long, both parts are truncated in proportion."""
    base = f"{pod}-{entry}-"
    if len(base) <= BASE_MAX:
        return base
    kept = (name[: len(name) * BASE_MAX // len(base)] for name in (pod, entry))
    return "-".join(kept)


def _reserve(seen: Observed) -> Iterator[Patch]:
    """Reserve allocated ResourceClaims for a pod that bypassed the scheduler."""
    pod = seen.pod
    for entry in pod.spec.resource_claims:
        claim = seen.claims.get(device_claims.claim_name(pod, entry) or "")
        if (
            claim is None
            or claim.status.allocation is None
            or claim.metadata.deletion_timestamp is not None
            or device_claims.is_reserved(claim, pod)
            or not device_claims.is_usable_by(claim, pod, entry)
        ):
            continue
        yield Patch(claim, device_claims.reservation(claim, pod), subresource="status")
