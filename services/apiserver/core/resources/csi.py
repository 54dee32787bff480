"""Strategies for VolumeAttachment, CSIDriver, CSINode and CSIStorageCapacity.

Source: Kubernetes pkg/registry/storage, pkg/apis/storage/validation.
"""

from typing import Any, Final

from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..columns import Column
from ..resource import OBJECT_METADATA, Context, Strategy
from ..rules import checks
from ..rules.checks import Causes
from .persistentvolumes import validate_inline_spec

NODE_ID_LENGTH_MAX: Final = 256
METADATA_BYTES_MAX: Final = 256 * 1024
MESSAGE_BYTES_MAX: Final = 1024
UPDATE_PERIOD_S_MIN: Final = 10
ERROR_CODE_MAX: Final = (1 << 31) - 1

_FS_GROUP_POLICIES: Final = ("File", "None", "ReadWriteOnceWithFSType")
_LIFECYCLE_MODES: Final = ("Persistent", "Ephemeral")
_ONE_SOURCE_DETAIL: Final = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"


class VolumeAttachments(Strategy):
    """storage.k8s.io/v1 VolumeAttachment."""

    skips_schema_validation = True
    has_status = True
    status_preserves = OBJECT_METADATA
    needs_resource_version = True
    columns = (
        cols.NAME,
        Column(
            "Attacher",
            lambda obj, now: trees.text_at(obj, "spec.attacher"),
            format="name",
            description="The driver that attaches the volume.",
        ),
        cols.at("PV", "spec.source.persistentVolumeName"),
        cols.at("Node", "spec.nodeName"),
        cols.at("Attached", "status.attached", default=False, type="boolean"),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Require an attacher, a node and exactly one volume source."""
        spec = trees.dict_at(obj, "spec")
        yield from checks.driver("spec.attacher", spec.get("attacher") or "")
        source = trees.dict_at(spec, "source")
        inline_spec = source.get("inlineVolumeSpec")
        pv_name = source.get("persistentVolumeName")
        if inline_spec is None and pv_name is None:
            yield checks.required("spec.source", _ONE_SOURCE_DETAIL)
        elif inline_spec is not None and pv_name is not None:
            yield checks.forbidden("spec.source", _ONE_SOURCE_DETAIL)
        elif pv_name == "":
            yield checks.required(
                "spec.source.persistentVolumeName", "must specify non empty persistentVolumeName"
            )
        elif inline_spec is not None:
            yield from validate_inline_spec(inline_spec, "spec.source.inlineVolumeSpec")
        yield from checks.named(
            "spec.nodeName", spec.get("nodeName"), names.dns1123_subdomain_errors
        )
        if pv_name is not None:
            field = "spec.source.persistentVolumeName"
            yield from checks.named(field, pv_name, names.dns1123_subdomain_errors)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The spec is immutable; status metadata and error messages are limited in size."""
        if subresource == "status":
            yield from _validate_attachment_status(trees.dict_at(new, "status"))
        spec = trees.dict_at(new, "spec")
        if spec != old.get("spec"):
            source = trees.dict_at(spec, "source")
            # Kubernetes' message shows the spec with the field names of its Go type.
            spec_in_go_form = {
                "Attacher": spec.get("attacher") or "",
                "Source": {
                    "PersistentVolumeName": source.get("persistentVolumeName"),
                    "InlineVolumeSpec": source.get("inlineVolumeSpec"),
                },
                "NodeName": spec.get("nodeName") or "",
            }
            yield checks.invalid("spec", spec_in_go_form, checks.IMMUTABLE)


def _validate_attachment_status(status: Json) -> Causes:
    if trees.bytes_of(trees.dict_at(status, "attachmentMetadata")) > METADATA_BYTES_MAX:
        yield checks.too_long("status.attachmentMetadata", METADATA_BYTES_MAX)
    for key in ("attachError", "detachError"):
        error = trees.dict_at(status, key)
        field = f"status.{key}"
        code = error.get("errorCode")
        message = error.get("message") or ""
        yield from checks.at_most_bytes(f"{field}.message", message, MESSAGE_BYTES_MAX)
        if code is not None:
            yield from checks.within(f"{field}.errorCode", code, 0, ERROR_CODE_MAX)


def _audiences_cell(driver: Json) -> str:
    requests = trees.list_at(driver, "spec.tokenRequests")
    if not requests:
        return cols.UNSET
    return ",".join(request.get("audience") or "" for request in requests)


class CsiDrivers(Strategy):
    """storage.k8s.io/v1 CSIDriver."""

    skips_schema_validation = True
    has_generation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.computed(
            "AttachRequired",
            lambda obj: trees.at(obj, "spec.attachRequired") is not False,
            "Whether volumes must be attached before mounting.",
            type="boolean",
        ),
        cols.at("PodInfoOnMount", "spec.podInfoOnMount", default=False, type="boolean"),
        cols.at("StorageCapacity", "spec.storageCapacity", default=False, type="boolean"),
        cols.computed(
            "TokenRequests",
            _audiences_cell,
            "Audiences of the tokens passed to the driver.",
        ),
        cols.at("RequiresRepublish", "spec.requiresRepublish", default=False, type="boolean"),
        cols.computed(
            "Modes",
            lambda obj: ",".join(trees.list_at(obj, "spec.volumeLifecycleModes")) or cols.NONE,
            "Supported volume lifecycle modes.",
        ),
        cols.AGE,
    )

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Leave the generation unset; it is counted from the first update."""

    def validate(self, obj: Json) -> Causes:
        """Validate fsGroupPolicy, token requests, lifecycle modes and the update period."""
        spec = trees.dict_at(obj, "spec")
        yield from checks.unset_or_one_of(
            "spec.fsGroupPolicy", spec.get("fsGroupPolicy"), _FS_GROUP_POLICIES
        )
        token_requests = trees.list_at(spec, "tokenRequests")
        yield from _validate_token_requests(token_requests)
        for mode in trees.list_at(spec, "volumeLifecycleModes"):
            yield from checks.unset_or_one_of("spec.volumeLifecycleModes", mode, _LIFECYCLE_MODES)
        period_s = spec.get("nodeAllocatableUpdatePeriodSeconds")
        if period_s is not None and period_s < UPDATE_PERIOD_S_MIN:
            yield checks.invalid(
                "spec.nodeAllocatableUpdatePeriodSeconds",
                period_s,
                f"must be greater than or equal to {UPDATE_PERIOD_S_MIN} seconds",
            )
        token_in_secrets = spec.get("serviceAccountTokenInSecrets")
        if token_in_secrets is not None and not token_requests:
            yield checks.invalid(
                "spec.serviceAccountTokenInSecrets",
                token_in_secrets,
                "serviceAccountTokenInSecrets is set but no tokenRequests are specified",
            )

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid changing attachRequired and volumeLifecycleModes."""
        new_spec = trees.dict_at(new, "spec")
        old_spec = trees.dict_at(old, "spec")
        # The misspelled field path matches Kubernetes.
        yield from checks.immutable(
            "spec.attachedRequired", new_spec.get("attachRequired"), old_spec.get("attachRequired")
        )
        key = "volumeLifecycleModes"
        yield from checks.immutable(f"spec.{key}", new_spec.get(key), old_spec.get(key))


def _validate_token_requests(requests: list[Any]) -> Causes:
    seen_audiences: set[str] = set()
    for index, request in enumerate(requests):
        path = f"spec.tokenRequests[{index}]"
        audience = request.get("audience") or ""
        if audience in seen_audiences:
            yield checks.duplicate(f"{path}.audience", audience)
            continue
        seen_audiences.add(audience)
        if (seconds := request.get("expirationSeconds")) is not None:
            yield from checks.token_lifetime(f"{path}.expirationSeconds", seconds)


class CsiNodes(Strategy):
    """storage.k8s.io/v1 CSINode."""

    skips_schema_validation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.item_count("Drivers", "spec.drivers", "Number of CSI drivers on the node."),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Require unique drivers, each with a nodeID and valid topology keys."""
        seen_names: set[str] = set()
        for path, driver in trees.indexed(obj, "spec.drivers"):
            name = driver.get("name") or ""
            node_id = driver.get("nodeID") or ""
            yield from checks.driver(f"{path}.name", name)
            if not node_id:
                yield checks.required(f"{path}.nodeID")
            if len(node_id.encode()) > NODE_ID_LENGTH_MAX:
                detail = f"must be {NODE_ID_LENGTH_MAX} characters or less"
                yield checks.invalid(f"{path}.nodeID", node_id, detail)
            count = trees.at(driver, "allocatable.count")
            yield from checks.at_least(f"{path}.allocatable.count", count, 0)
            if name in seen_names:
                yield checks.duplicate(f"{path}.name", name)
            seen_names.add(name)
            topology_keys = trees.list_at(driver, "topologyKeys")
            for index, key in enumerate(topology_keys):
                if not key:
                    yield checks.required(path)
                if key in topology_keys[:index]:
                    yield checks.duplicate(path, key)
                yield from checks.named(path, key, names.qualified_name_errors)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Existing driver entries are immutable, except for `allocatable`."""
        old_drivers = {driver.get("name"): driver for driver in trees.list_at(old, "spec.drivers")}
        for driver in trees.list_at(new, "spec.drivers"):
            # A newly added driver is compared with itself, and so passes.
            old_driver = old_drivers.get(driver.get("name"), driver)
            new_fields = _immutable_fields(driver)
            if new_fields != _immutable_fields(old_driver):
                yield checks.invalid("spec.drivers", new_fields, checks.IMMUTABLE)


def _immutable_fields(driver: Json) -> Json:
    """Return the immutable fields of a node's driver, as Kubernetes' error message shows them."""
    return {
        "Name": driver.get("name") or "",
        "NodeID": driver.get("nodeID") or "",
        "TopologyKeys": driver.get("topologyKeys"),
        "Allocatable": None,
    }


class CsiStorageCapacities(Strategy):
    """storage.k8s.io/v1 CSIStorageCapacity."""

    skips_schema_validation = True
    needs_resource_version = True

    def validate(self, obj: Json) -> Causes:
        """Validate nodeTopology, storageClassName and capacity."""
        yield from checks.label_selector("nodeTopology", obj.get("nodeTopology"))
        yield from checks.named(
            "storageClassName", obj.get("storageClassName"), names.dns1123_subdomain_errors
        )
        capacity = obj.get("capacity")
        if capacity is not None and quantity.parse(capacity) < 0:
            yield checks.invalid("capacity", capacity, "must be greater than or equal to 0")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid changing nodeTopology and storageClassName."""
        for key in ("nodeTopology", "storageClassName"):
            yield from checks.immutable(key, new.get(key), old.get(key))
