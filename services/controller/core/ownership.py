"""Controller references: which objects an owner keeps, adopts or releases.

To *claim* objects is to adopt the orphans that match the owner's selector, and to release the owned
objects that do not.

Source: Kubernetes pkg/controller/controller_ref_manager.go.
"""

from collections.abc import Generator, Iterable

from pybernetes.api.meta_v1 import LabelSelector, ObjectMeta, OwnerReference
from pybernetes.machinery import labels, owners
from pybernetes.machinery.resource import Json

from .actions import Action, Adopt, Object, Patch, tree_of


def controller_of(meta: ObjectMeta) -> OwnerReference | None:
    """Return the ownerReference that has `controller` set."""
    for ref in meta.owner_references:
        if ref.controller:
            return ref
    return None


def controls(owner: Object, obj: Object) -> bool:
    controller = controller_of(obj.metadata)
    return controller is not None and controller.uid == owner.metadata.uid


def controller_reference(owner: Object) -> Json:
    """Return an ownerReference that makes `owner` the controller."""
    return owners.reference(owner.resource, owner.metadata.name, owner.metadata.uid)


def claim[O: Object](
    owner: Object, selector: LabelSelector | None, candidates: Iterable[O], finalizer: str = ""
) -> Generator[Action, None, list[O]]:
    """Yield adoptions and releases; return the objects that the owner then controls.

    `candidates` are the objects that the owner controls, and orphans. Adopted objects count
    immediately; if an adoption fails, so does the whole reconcile. A `finalizer` is added on
    adoption and removed on release.

    Kubernetes: `ClaimObject`, `ClaimPods`, `ClaimReplicaSets`, `ClaimControllerRevisions`.
    """
    owner_selector = labels.from_label_selector(selector or LabelSelector())
    is_terminating = owner.metadata.deletion_timestamp is not None
    owned: list[O] = []
    for candidate in candidates:
        meta = candidate.metadata
        matches = owner_selector.matches(meta.labels)
        controller = controller_of(meta)
        if controller is not None:
            if controller.uid != owner.metadata.uid:
                continue
            if matches:
                owned.append(candidate)
            elif not is_terminating:
                yield release(owner, candidate, finalizer)
        elif matches and not is_terminating and meta.deletion_timestamp is None:
            yield Adopt(owner, candidate, finalizer)
            owned.append(candidate)
    return owned


def release(owner: Object, obj: Object, finalizer: str = "") -> Patch:
    """Return the patch that releases `obj`, which the owner's selector no longer matches.

    Kubernetes: `ReleasePod`, `ReleaseReplicaSet`.
    """
    meta = obj.metadata
    remaining = [tree_of(ref) for ref in meta.owner_references if ref.uid != owner.metadata.uid]
    change: Json = {"ownerReferences": remaining or None}
    if finalizer in meta.finalizers:
        change |= without_finalizer(obj, finalizer)
    return Patch(obj, {"metadata": change})


def without_finalizer(obj: Object, finalizer: str) -> Json:
    """Return the metadata patch that removes a finalizer."""
    return {"finalizers": [name for name in obj.metadata.finalizers if name != finalizer]}


def adoption_patch(adopt: Adopt) -> Patch:
    """Return the strategic merge patch of an adoption.

    The patch has no resourceVersion, because it would conflict when the scheduler binds a new pod
    at the same time. By the retry that pod may be Ready, and a ReplicaSet with one pod too many
    could then delete an older pod instead of the adopted one.

    Kubernetes: `ownerRefControllerPatch`.
    """
    metadata: Json = {"ownerReferences": [controller_reference(adopt.owner)]}
    if adopt.finalizer:
        metadata["finalizers"] = [adopt.finalizer]
    return Patch(adopt.obj, {"metadata": metadata}, is_versioned=False, is_strategic=True)
