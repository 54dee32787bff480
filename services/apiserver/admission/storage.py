"""PVC admission: DefaultStorageClass, StorageObjectInUseProtection, PersistentVolumeClaimResize.

Source: Kubernetes plugin/pkg/admission/storage.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from pybernetes.machinery import errors, quantity, timestamps, well_known
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules import volumes

from ..core import trees
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.cache import Caches
from ..writing.admission_chain import Attributes

CLASSES: Final = Resource(
    "storage.k8s.io", "v1", "StorageClass", "storageclasses", namespaced=False
)
_PVCS: Final = ("", "persistentvolumeclaims")
_FINALIZERS: Final[Mapping[tuple[str, str], str]] = {
    _PVCS: well_known.PVC_FINALIZER,
    ("", "persistentvolumes"): well_known.PV_FINALIZER,
    ("storage.k8s.io", "volumeattributesclasses"): well_known.VAC_FINALIZER,
}
_SIZE = "spec.resources.requests.storage"


class DefaultStorageClass:
    """Sets the default StorageClass on PVCs without a class."""

    name = "DefaultStorageClass"

    def __init__(self, caches: Caches) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return verb == "create" and (resource.group, resource.plural) == _PVCS and not subresource

    async def admit(self, attributes: Attributes) -> None:
        pvc = attributes.new
        assert pvc is not None
        spec = trees.ensure(pvc, "spec")
        if spec.get("storageClassName") is not None:
            return
        if well_known.BETA_STORAGE_CLASS in trees.annotations_of(pvc):
            return
        if default_class := volumes.default_class(self._classes()):
            spec["storageClassName"] = default_class

    def cache_key(self, attributes: Attributes) -> str:
        """Return the name of the default class, which is the only input besides the PVC."""
        return volumes.default_class(self._classes())

    def _classes(self) -> Iterator[tuple[str, float, Mapping[str, str]]]:
        """Yield the name, creation time and annotations of each StorageClass."""
        everything = Selection()
        entries = self._caches.of(CLASSES).select(paths.prefix(CLASSES), everything)
        for tree in (entry.tree() for entry in entries):
            created = timestamps.parse(trees.text_at(tree, "metadata.creationTimestamp"))
            yield trees.name_of(tree), created.timestamp(), trees.annotations_of(tree)


class StorageObjectInUseProtection:
    """Adds the finalizers that block deleting a PV or PVC in use; controllers remove them."""

    name = "StorageObjectInUseProtection"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural)
        return verb == "create" and target in _FINALIZERS and not subresource

    async def admit(self, attributes: Attributes) -> None:
        resource = attributes.resource
        finalizer = _FINALIZERS[resource.group, resource.plural]
        assert attributes.new is not None
        meta = trees.ensure(attributes.new, "metadata")
        finalizers: list[Any] = meta.get("finalizers") or []
        if finalizer not in finalizers:
            meta["finalizers"] = [*finalizers, finalizer]

    def cache_key(self, attributes: Attributes) -> str:
        """Always cacheable: the finalizer is constant."""
        return ""


class PersistentVolumeClaimResize:
    """Rejects expanding a PVC whose volume cannot be expanded."""

    name = "PersistentVolumeClaimResize"

    def __init__(self, caches: Caches) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return verb == "update" and (resource.group, resource.plural) == _PVCS and not subresource

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden unless the PVC is bound and its class allows volume expansion."""
        new = attributes.new
        old = attributes.old
        if new is None or old is None or not _grows(new, old):
            return
        if trees.text_at(old, "status.phase") != "Bound":
            raise self._forbidden(attributes, "Only bound persistent volume claims can be expanded")
        class_name = _class_of(new)
        class_entry = (
            self._caches.of(CLASSES).get(paths.key(CLASSES, "", class_name)) if class_name else None
        )
        may_grow = class_entry is not None and class_entry.tree().get("allowVolumeExpansion")
        if class_name != _class_of(old) or not may_grow:
            reason = (
                "only dynamically provisioned pvc can be resized and the storageclass that "
                "provisions the pvc must support resize"
            )
            raise self._forbidden(attributes, reason)

    def cache_key(self, _: Attributes) -> None:
        """Not cacheable: the result depends on the old PVC."""

    def _forbidden(self, attributes: Attributes, reason: str) -> errors.Forbidden:
        return errors.forbidden(attributes.resource, attributes.name, reason)


def _grows(new: Json, old: Json) -> bool:
    new_size = trees.at(new, _SIZE)
    old_size = trees.at(old, _SIZE)
    return new_size != old_size and quantity.parse(new_size or 0) > quantity.parse(old_size or 0)


def _class_of(pvc: Json) -> str:
    """Return the name of a PVC's StorageClass. The beta annotation overrides the field."""
    annotated = trees.annotations_of(pvc).get(well_known.BETA_STORAGE_CLASS)
    return trees.text_at(pvc, "spec.storageClassName") if annotated is None else annotated
