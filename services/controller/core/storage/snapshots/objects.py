"""Typed views of snapshot.storage.k8s.io/v1, with only the fields that the controller reads.

VolumeSnapshotContent shares the structs `Source`, `Spec` and `Status` with VolumeSnapshot, and each
kind leaves the other's fields at their defaults.
"""

from collections.abc import Iterator, Mapping
from typing import Any, ClassVar, Final

from msgspec import Struct

from pybernetes.api.core_v1 import ObjectReference
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.contracts.local_volumes import SNAPSHOT_GROUP
from pybernetes.machinery.resource import Json, Resource

from ...actions import Object, Patch

DELETE: Final = "Delete"
NS_PER_S: Final = 10**9


class Error(Struct, frozen=True):
    message: str = ""
    time: str | None = None


class Source(Struct, frozen=True, rename="camel"):
    """The source of a VolumeSnapshot (the first two fields) or of its content; one is set."""

    persistent_volume_claim_name: str = ""
    volume_snapshot_content_name: str = ""
    volume_handle: str = ""
    snapshot_handle: str = ""


class Spec(Struct, frozen=True, rename="camel"):
    """The spec of a VolumeSnapshot (the first two fields) or of its content."""

    source: Source = Source()
    volume_snapshot_class_name: str = ""
    volume_snapshot_ref: ObjectReference = ObjectReference()
    driver: str = ""
    deletion_policy: str = ""


class Status(Struct, frozen=True, rename="camel"):
    """The status of a VolumeSnapshot or of its content."""

    ready_to_use: bool | None = None
    error: Error | None = None
    creation_time: Any = None
    """A timestamp in a VolumeSnapshot, and nanoseconds since the epoch in a content."""
    restore_size: Any = None
    """A quantity in a VolumeSnapshot, and bytes in a content."""
    bound_volume_snapshot_content_name: str = ""
    snapshot_handle: str = ""


def _resource(kind: str, plural: str, *, namespaced: bool = False) -> Resource:
    return Resource(SNAPSHOT_GROUP, "v1", kind, plural, namespaced)


class VolumeSnapshot(Struct, frozen=True):
    resource: ClassVar[Resource] = _resource("VolumeSnapshot", "volumesnapshots", namespaced=True)
    metadata: ObjectMeta = ObjectMeta()
    spec: Spec = Spec()
    status: Status = Status()

    @property
    def key(self) -> str:
        return f"{self.metadata.namespace}/{self.metadata.name}"

    @property
    def content_name(self) -> str:
        """The name of its VolumeSnapshotContent, which may not exist yet."""
        return (
            self.spec.source.volume_snapshot_content_name
            or self.status.bound_volume_snapshot_content_name
            or f"snapcontent-{self.metadata.uid}"
        )


class VolumeSnapshotContent(Struct, frozen=True):
    resource: ClassVar[Resource] = _resource("VolumeSnapshotContent", "volumesnapshotcontents")
    metadata: ObjectMeta = ObjectMeta()
    spec: Spec = Spec()
    status: Status = Status()

    @property
    def handle(self) -> str:
        """The name of the PersistentVolume that holds the snapshot's data; it may not exist yet."""
        recorded = self.spec.source.snapshot_handle or self.status.snapshot_handle
        return recorded or f"snapshot-{self.metadata.uid}"

    def is_for(self, snapshot: VolumeSnapshot) -> bool:
        """Whether this content and a VolumeSnapshot name each other."""
        ref = self.spec.volume_snapshot_ref
        return (
            snapshot.content_name == self.metadata.name
            and f"{ref.namespace}/{ref.name}" == snapshot.key
            and ref.uid in ("", snapshot.metadata.uid)
        )


class VolumeSnapshotClass(Struct, frozen=True, rename="camel"):
    resource: ClassVar[Resource] = _resource("VolumeSnapshotClass", "volumesnapshotclasses")
    metadata: ObjectMeta = ObjectMeta()
    driver: str = ""
    deletion_policy: str = ""
    parameters: Mapping[str, str] = {}


def new(kind: type[Object], name: str, **members: Any) -> Json:
    """Return the JSON of a new cluster-scoped object, with `members` as top-level fields."""
    header = {"apiVersion": kind.resource.api_version, "kind": kind.resource.kind}
    return {**header, "metadata": {"name": name}, **members}


def add_finalizer(obj: Object, finalizer: str) -> Patch:
    return Patch(obj, {"metadata": {"finalizers": [*obj.metadata.finalizers, finalizer]}})


def remove_finalizers(obj: Object, *finalizers: str) -> Iterator[Patch]:
    remaining = [name for name in obj.metadata.finalizers if name not in finalizers]
    if len(remaining) < len(obj.metadata.finalizers):
        yield Patch(obj, {"metadata": {"finalizers": remaining or None}})
