"""Matches PersistentVolumes (PVs) to claims (PVCs); shared by the binder and the scheduler.

PVCs, PVs and StorageClasses are typed objects here.

Source: Kubernetes staging/src/k8s.io/component-helpers/storage/volume (helpers.go,
pv_helpers.go).
"""

from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from typing import Any, Final
from zlib import crc32

from pybernetes.contracts import local_volumes
from pybernetes.machinery import labels, quantity, well_known

BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"
"""Annotation of PVs and PVCs: the controller chose the binding, not a user."""
BIND_COMPLETED: Final = "pv.kubernetes.io/bind-completed"
"""PVC annotation: the binding has been written to both the PV and the PVC."""
PROVISIONED_BY: Final = "pv.kubernetes.io/provisioned-by"
SELECTED_NODE: Final = "volume.kubernetes.io/selected-node"
"""PVC annotation: the node that the scheduler selected for the first consuming pod."""
WAIT_FOR_FIRST_CONSUMER: Final = "WaitForFirstConsumer"
"""The volumeBindingMode that defers binding until the scheduler picks a node."""

_DEFAULT_CLASS_ANNOTATIONS = (
    well_known.DEFAULT_STORAGE_CLASS,
    well_known.BETA_DEFAULT_STORAGE_CLASS,
)


def class_of(obj: Any) -> str:
    """Return the StorageClass name of a PVC or PV; empty if it has none."""
    class_name: str | None = obj.metadata.annotations.get(
        well_known.BETA_STORAGE_CLASS, obj.spec.storage_class_name
    )
    return class_name or ""


def claim_name(pod: Any, volume: Any) -> str:
    """Return the PVC name of a pod's volume, including an ephemeral one; empty if none."""
    if volume.persistent_volume_claim is not None:
        return str(volume.persistent_volume_claim.claim_name)
    return f"{pod.metadata.name}-{volume.name}" if volume.ephemeral is not None else ""


def has_explicit_class(claim: Any) -> bool:
    """Whether a PVC sets its StorageClass explicitly, even to the empty string."""
    return (
        well_known.BETA_STORAGE_CLASS in claim.metadata.annotations
        or claim.spec.storage_class_name is not None
    )


def is_default(annotations: Mapping[str, str]) -> bool:
    """Whether these annotations mark a StorageClass as the default."""
    return any(annotations.get(key) == "true" for key in _DEFAULT_CLASS_ANNOTATIONS)


def default_class(classes: Iterable[tuple[str, float, Mapping[str, str]]]) -> str:
    """Return the name of the newest default StorageClass; empty if there is none.

    Each class is a tuple of name, creation time and annotations.
    """
    # With the time negated, `min` finds the newest class, and breaks ties by name.
    defaults = [
        (-created, name) for name, created, annotations in classes if is_default(annotations)
    ]
    _, name = min(defaults, default=(0.0, ""))
    return name


def requested(claim: Any) -> Decimal:
    """Return a PVC's storage request in bytes."""
    return quantity.parse(claim.spec.resources.requests.get("storage", "0"))


def capacity(volume: Any) -> Decimal:
    """Return a PV's capacity in bytes."""
    return quantity.parse(volume.spec.capacity.get("storage", "0"))


def is_bound(claim: Any) -> bool:
    """Whether a PVC is fully bound, so that pods may use it."""
    return bool(claim.spec.volume_name) and BIND_COMPLETED in claim.metadata.annotations


def source_kind(claim: Any) -> tuple[str, str] | None:
    """Return the API group and kind of a PVC's data source, if it has one."""
    ref = claim.spec.data_source_ref
    return None if ref is None else (ref.api_group or "", ref.kind)


def is_local_copy(claim: Any, storage_class: Any) -> bool:
    """Whether the built-in provisioner fills a PVC from another PVC or from a snapshot."""
    return (
        storage_class is not None
        and storage_class.provisioner == local_volumes.PROVISIONER
        and source_kind(claim) in (local_volumes.CLAIM_SOURCE, local_volumes.SNAPSHOT_SOURCE)
    )


def waits_for_consumer(claim: Any, storage_class: Any) -> bool:
    """Whether a PVC is bound only after the scheduler has selected a node for its first pod.

    Unlike in Kubernetes, a local copy does not wait: it can only be on the node of its source.
    """
    return (
        storage_class is not None
        and storage_class.volume_binding_mode == WAIT_FOR_FIRST_CONSUMER
        and not is_local_copy(claim, storage_class)
    )


def is_for(volume: Any, claim: Any) -> bool:
    """Whether a PV is bound or pre-bound to a PVC."""
    ref = volume.spec.claim_ref
    meta = claim.metadata
    if ref is None or (ref.namespace, ref.name) != (meta.namespace, meta.name):
        return False
    return ref.uid in ("", meta.uid)


def mismatch_reason(volume: Any, claim: Any) -> str:
    """Return why a PVC cannot bind to the PV in its `volumeName`; empty if it can."""
    if volume.metadata.deletion_timestamp is not None:
        return f'the volume is marked for deletion "{volume.metadata.name}"'
    if capacity(volume) < requested(claim):
        return "requested PV is too small"
    if class_of(volume) != class_of(claim):
        return "storageClassName does not match"
    if _attributes_class(volume) != _attributes_class(claim):
        return "volumeAttributesClassName does not match"
    if not has_same_mode(volume, claim):
        return "incompatible volumeMode"
    if not has_access_modes(volume, claim):
        return "incompatible accessMode"
    return ""


def best_match[V](
    claim: Any,
    volumes: Iterable[V],
    *,
    only_reserved: bool = False,
    by_size: bool = False,
    is_reachable: Callable[[V], bool] = lambda _volume: True,
) -> V | None:
    """Return the best PV for a PVC: one pre-bound to it, or else the best free one that fits.

    Free PVs are ranked by fewest access modes, then by smallest size; with `by_size`, by size
    alone. Ties are ordered differently for each PVC, so that concurrent PVCs do not all choose the
    same PV.

    A PV is *pre-bound* if its claimRef already names the PVC. With `only_reserved`, free PVs are
    not considered. `is_reachable` tells whether the pod's node can use a PV. If the pre-bound PV is
    unreachable, the result is None.

    Kubernetes' binder differs: it prefers a free PV to a pre-bound one that has more access modes.
    """
    selector = claim.spec.selector
    label_selector = labels.EVERYTHING if selector is None else labels.from_label_selector(selector)
    candidates: list[tuple[tuple[int, Decimal, int], V]] = []
    for volume in volumes:
        pv: Any = volume  # the type `V` says nothing about its fields
        if pv.metadata.deletion_timestamp is not None or capacity(pv) < requested(claim):
            continue
        if not has_same_mode(pv, claim) or _attributes_class(pv) != _attributes_class(claim):
            continue
        if is_for(pv, claim):
            return volume if is_reachable(volume) else None
        if (
            not only_reserved
            and pv.spec.claim_ref is None
            and pv.status.phase == "Available"
            and class_of(pv) == class_of(claim)
            and has_access_modes(pv, claim)
            and label_selector.matches(pv.metadata.labels)
            and is_reachable(volume)
        ):
            tie_breaker = crc32(f"{claim.metadata.uid}/{pv.metadata.name}".encode())
            mode_count = 0 if by_size else len(pv.spec.access_modes)
            rank = (mode_count, capacity(pv), tie_breaker)
            candidates.append((rank, volume))
    if not candidates:
        return None
    _, best = min(candidates, key=lambda rank_and_volume: rank_and_volume[0])
    return best


def has_same_mode(volume: Any, claim: Any) -> bool:
    """Whether a PV and a PVC have the same volumeMode."""
    return (volume.spec.volume_mode or "Filesystem") == (claim.spec.volume_mode or "Filesystem")


def is_allowed(topologies: Iterable[Any], node_labels: Mapping[str, str]) -> bool:
    """Whether a node satisfies a StorageClass's allowedTopologies; empty allows all."""
    terms = tuple(topologies)
    return not terms or any(
        all(
            node_labels.get(requirement.key) in requirement.values
            for requirement in term.match_label_expressions
        )
        for term in terms
        if term.match_label_expressions
    )


def _attributes_class(obj: Any) -> str:
    return obj.spec.volume_attributes_class_name or ""


def has_access_modes(volume: Any, claim: Any) -> bool:
    """Whether a PV has all the access modes that a PVC requests."""
    return set(claim.spec.access_modes) <= set(volume.spec.access_modes)
