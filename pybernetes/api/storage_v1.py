# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of storage.k8s.io/v1."""

from datetime import datetime
from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .core_v1 import PersistentVolumeSpec, TopologySelectorTerm
from .meta_v1 import LabelSelector, ListMeta, ObjectMeta


class TokenRequest(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Parameters of a ServiceAccount token that is passed to a CSI driver."""

    audience: str = ""
    expiration_seconds: int | None = None


class CSIDriverSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The capabilities and requirements of a CSI driver."""

    attach_required: bool | None = None
    pod_info_on_mount: bool | None = None
    volume_lifecycle_modes: tuple[str, ...] = ()
    storage_capacity: bool | None = None
    fs_group_policy: str | None = None
    token_requests: tuple[TokenRequest, ...] = ()
    requires_republish: bool | None = None
    se_linux_mount: bool | None = None
    node_allocatable_update_period_seconds: int | None = None
    service_account_token_in_secrets: bool | None = None
    prevent_pod_scheduling_if_missing: bool | None = None


class CSIDriver(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The capabilities and requirements of a CSI driver."""

    resource: ClassVar[Resource] = Resource(
        "storage.k8s.io", "v1", "CSIDriver", "csidrivers", False
    )
    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CSIDriver")
    metadata: ObjectMeta = ObjectMeta()
    spec: CSIDriverSpec = CSIDriverSpec()


class CSIDriverList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of CSIDriver objects."""

    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CSIDriverList")
    metadata: ListMeta = ListMeta()
    items: tuple[CSIDriver, ...] = ()


class VolumeNodeResources(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The volume limit of a CSI driver on a node."""

    count: int | None = None


class CSINodeDriver(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A CSI driver installed on a node."""

    name: str = ""
    node_id: str = ""
    topology_keys: tuple[str, ...] = ()
    allocatable: VolumeNodeResources | None = None


class CSINodeSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The CSI drivers installed on a node."""

    drivers: tuple[CSINodeDriver, ...] = ()


class StorageHealthCondition(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A problem of the storage behind a CSI driver."""

    status: str = ""
    reason: str = ""
    message: str = ""
    access_mode: str | None = None
    volume_mode: str | None = None
    last_transition_time: datetime | None = None


class StorageHealth(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The health of the storage behind one CSI driver."""

    name: str = ""
    health_conditions: tuple[StorageHealthCondition, ...] = ()


class CSINodeStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The observed state of the CSI drivers on a node."""

    storage_health: tuple[StorageHealth, ...] = ()


class CSINode(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The CSI drivers installed on a node."""

    resource: ClassVar[Resource] = Resource(
        "storage.k8s.io", "v1", "CSINode", "csinodes", False
    )
    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CSINode")
    metadata: ObjectMeta = ObjectMeta()
    spec: CSINodeSpec = CSINodeSpec()
    status: CSINodeStatus = CSINodeStatus()


class CSINodeList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of CSINode objects."""

    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CSINodeList")
    metadata: ListMeta = ListMeta()
    items: tuple[CSINode, ...] = ()


class CSIStorageCapacity(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The capacity that is available to a StorageClass in one topology segment."""

    resource: ClassVar[Resource] = Resource(
        "storage.k8s.io", "v1", "CSIStorageCapacity", "csistoragecapacities", True
    )
    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CSIStorageCapacity")
    metadata: ObjectMeta = ObjectMeta()
    node_topology: LabelSelector | None = None
    storage_class_name: str = ""
    capacity: str | None = None
    maximum_volume_size: str | None = None


class CSIStorageCapacityList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of CSIStorageCapacity objects."""

    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "CSIStorageCapacityList")
    metadata: ListMeta = ListMeta()
    items: tuple[CSIStorageCapacity, ...] = ()


class StorageClass(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A type of storage that PVCs can request by name, and how its volumes are provisioned."""

    resource: ClassVar[Resource] = Resource(
        "storage.k8s.io", "v1", "StorageClass", "storageclasses", False
    )
    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "StorageClass")
    metadata: ObjectMeta = ObjectMeta()
    provisioner: str = ""
    parameters: dict[str, str] = {}
    reclaim_policy: str | None = None
    mount_options: tuple[str, ...] = ()
    allow_volume_expansion: bool | None = None
    volume_binding_mode: str | None = None
    allowed_topologies: tuple[TopologySelectorTerm, ...] = ()


class StorageClassList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of StorageClass objects."""

    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "StorageClassList")
    metadata: ListMeta = ListMeta()
    items: tuple[StorageClass, ...] = ()


class VolumeAttachmentSource(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The volume to attach. Exactly one field is set."""

    persistent_volume_name: str | None = None
    inline_volume_spec: PersistentVolumeSpec | None = None


class VolumeAttachmentSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The volume, node and driver of a VolumeAttachment."""

    attacher: str = ""
    source: VolumeAttachmentSource = VolumeAttachmentSource()
    node_name: str = ""


class VolumeError(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """An error from attaching or detaching a volume."""

    time: datetime | None = None
    message: str = ""
    error_code: int | None = None


class VolumeAttachmentStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Observed state of a VolumeAttachment."""

    attached: bool = False
    attachment_metadata: dict[str, str] = {}
    attach_error: VolumeError | None = None
    detach_error: VolumeError | None = None


class VolumeAttachment(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Requests that a volume be attached to a node."""

    resource: ClassVar[Resource] = Resource(
        "storage.k8s.io", "v1", "VolumeAttachment", "volumeattachments", False
    )
    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VolumeAttachment")
    metadata: ObjectMeta = ObjectMeta()
    spec: VolumeAttachmentSpec = VolumeAttachmentSpec()
    status: VolumeAttachmentStatus = VolumeAttachmentStatus()


class VolumeAttachmentList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of VolumeAttachment objects."""

    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VolumeAttachmentList")
    metadata: ListMeta = ListMeta()
    items: tuple[VolumeAttachment, ...] = ()


class VolumeAttributesClass(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A named set of volume attributes that can be applied while a volume is in use."""

    resource: ClassVar[Resource] = Resource(
        "storage.k8s.io", "v1", "VolumeAttributesClass", "volumeattributesclasses", False
    )
    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VolumeAttributesClass")
    metadata: ObjectMeta = ObjectMeta()
    driver_name: str = ""
    parameters: dict[str, str] = {}


class VolumeAttributesClassList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of VolumeAttributesClass objects."""

    api_version: str = field(default_factory=lambda: "storage.k8s.io/v1")
    kind: str = field(default_factory=lambda: "VolumeAttributesClassList")
    metadata: ListMeta = ListMeta()
    items: tuple[VolumeAttributesClass, ...] = ()
