"""Matches PersistentVolumes (PVs) to claims (PVCs); shared by the binder and the scheduler.

Claims, volumes and classes are the typed views of `pybernetes.api`, which stands above this layer.
Source: Kubernetes staging/src/k8s.io/component-helpers/storage/volume (helpers.go, pv_helpers.go).
"""

from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from typing import Any, Final, TypeVar
from zlib import crc32

from . import labels, quantity

BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"
"""On volumes and claims: the binding was not wished for by a user."""
BIND_COMPLETED: Final = "pv.kubernetes.io/bind-completed"
"""On claims: both sides of the binding have been written once."""
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
"""On claims: where the scheduler wants to run the first pod that uses them."""
NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
DELAYED: Final = "WaitForFirstConsumer"
"""The binding mode in which the scheduler says when, and where."""

_OLD_CLASS = "volume.beta.kubernetes.io/storage-class"
_DEFAULT_CLASS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)

V = TypeVar("V")


def class_of(obj: Any) -> str:
    """Return the name of the storage class of a claim or a volume; empty if it has none."""
    found: str | None = obj.metadata.annotations.get(_OLD_CLASS, obj.spec.storage_class_name)
    return found or ""


def claim_name(pod: Any, volume: Any) -> str:
    """Return the claim behind a volume of a pod, be it made for the pod; empty if there is none."""
    if volume.persistent_volume_claim is not None:
        return str(volume.persistent_volume_claim.claim_name)
    return f"{pod.metadata.name}-{volume.name}" if volume.ephemeral is not None else ""


def names_class(claim: Any) -> bool:
    """Whether a claim says of which class it is, be it of none."""
    return _OLD_CLASS in claim.metadata.annotations or claim.spec.storage_class_name is not None


def is_default(annotations: Mapping[str, str]) -> bool:
    """Whether a class with these annotations is for claims that name none."""
    return any(annotations.get(key) == "true" for key in _DEFAULT_CLASS)


def default_class(classes: Iterable[tuple[str, float, Mapping[str, str]]]) -> str:
    """Return the default class, of several the newest; empty if there is none.

    A class is told by its name, when it was made, and its annotations.
    """
    found = [(-made, name) for name, made, annotations in classes if is_default(annotations)]
    return min(found)[1] if found else ""


def requested(claim: Any) -> Decimal:
    """Return how many bytes a claim asks for."""
    return quantity.parse(claim.spec.resources.requests.get("storage", "0"))


def capacity(volume: Any) -> Decimal:
    """Return how many bytes a volume has."""
    return quantity.parse(volume.spec.capacity.get("storage", "0"))


def is_bound(claim: Any) -> bool:
    """Whether pods may use what a claim has got."""
    return bool(claim.spec.volume_name) and BIND_COMPLETED in claim.metadata.annotations


def is_for(volume: Any, claim: Any) -> bool:
    """Whether a volume is bound to a claim, or is to be."""
    ref, meta = volume.spec.claim_ref, claim.metadata
    if ref is None or (ref.namespace, ref.name) != (meta.namespace, meta.name):
        return False
    return ref.uid in ("", meta.uid)


def objection(volume: Any, claim: Any) -> str:
    """Return why a claim cannot have a volume that it asks for by name; empty if it can."""
    if volume.metadata.deletion_timestamp is not None:
        return f'the volume is marked for deletion "{volume.metadata.name}"'
    if capacity(volume) < requested(claim):
        return "requested PV is too small"
    if class_of(volume) != class_of(claim):
        return "storageClassName does not match"
    if _attributes(volume) != _attributes(claim):
        return "volumeAttributesClassName does not match"
    if not has_same_mode(volume, claim):
        return "incompatible volumeMode"
    if not _has_access_modes(volume, claim):
        return "incompatible accessMode"
    return ""


def best(
    claim: Any,
    volumes: Iterable[V],
    *,
    only_reserved: bool = False,
    is_reachable: Callable[[V], bool] = lambda _volume: True,
) -> V | None:
    """Return the volume that a claim should get: one reserved for it, or the smallest that fits.

    Of those that fit, the ones with the fewest access modes come first. Among equals each claim has
    an order of its own: so claims that look at the same time do not all want the same one.
    """
    selector = claim.spec.selector
    wanted = labels.EVERYTHING if selector is None else labels.from_label_selector(selector)
    fitting: list[tuple[tuple[int, Decimal, int], V]] = []
    for volume in volumes:
        found: Any = volume
        if found.metadata.deletion_timestamp is not None or capacity(found) < requested(claim):
            continue
        if not has_same_mode(found, claim) or _attributes(found) != _attributes(claim):
            continue
        if is_for(found, claim):
            return volume if is_reachable(volume) else None
        if (
            not only_reserved
            and found.spec.claim_ref is None
            and found.status.phase == "Available"
            and class_of(found) == class_of(claim)
            and _has_access_modes(found, claim)
            and wanted.matches(found.metadata.labels)
            and is_reachable(volume)
        ):
            order = crc32(f"{claim.metadata.uid}/{found.metadata.name}".encode())
            rank = (len(found.spec.access_modes), capacity(found), order)
            fitting.append((rank, volume))
    return min(fitting, key=lambda each: each[0])[1] if fitting else None


def has_same_mode(volume: Any, claim: Any) -> bool:
    """Whether both are file systems, or both are block devices."""
    return (volume.spec.volume_mode or "Filesystem") == (claim.spec.volume_mode or "Filesystem")


def is_allowed(topologies: Iterable[Any], node_labels: Mapping[str, str]) -> bool:
    """Whether a class lets volumes be made at a node: one of its terms holds, or it has none."""
    terms = tuple(topologies)
    return not terms or any(
        all(node_labels.get(each.key) in each.values for each in term.match_label_expressions)
        for term in terms
    )


def _attributes(obj: Any) -> str:
    return obj.spec.volume_attributes_class_name or ""


def _has_access_modes(volume: Any, claim: Any) -> bool:
    return set(claim.spec.access_modes) <= set(volume.spec.access_modes)
