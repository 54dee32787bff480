"""Owner references in JSON trees: an object's controller and its other owners."""

from collections.abc import Mapping
from typing import Any

from .resource import Json, Resource


def reference(resource: Resource, name: str, uid: str, *, controller: bool = True) -> Json:
    """Return an ownerReference to the given object.

    A controller reference also sets `blockOwnerDeletion`.
    """
    owner_reference: Json = {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "name": name,
        "uid": uid,
    }
    if controller:
        owner_reference |= {"controller": True, "blockOwnerDeletion": True}
    return owner_reference


def references(obj: Mapping[str, Any]) -> list[Json]:
    """Return all owner references of an object."""
    return (obj.get("metadata") or {}).get("ownerReferences") or []


def controller_of(obj: Mapping[str, Any]) -> Json | None:
    """Return the object's controller ownerReference, if any."""
    return next((owner_ref for owner_ref in references(obj) if owner_ref.get("controller")), None)


def is_controlled_by(obj: Mapping[str, Any], uid: str) -> bool:
    """Return whether the object's controller has this UID."""
    owner_ref = controller_of(obj)
    return owner_ref is not None and owner_ref.get("uid") == uid
