"""v1 PersistentVolumeClaim (PVC), and the PVC templates of pods and StatefulSets.

Source: Kubernetes pkg/registry/core/persistentvolumeclaim, pkg/api/persistentvolumeclaim and
pkg/apis/core/validation/validation.go (ValidatePersistentVolumeClaimSpec).
"""

from typing import Any

from pybernetes.machinery import names, quantity, well_known
from pybernetes.machinery.resource import Json

from .. import trees
from ..resource import Context, Strategy
from ..rules import checks, diffs
from ..rules.checks import Causes
from . import volume_columns
from .requirements import is_native

ACCESS_MODES = ("ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod")
VOLUME_MODES = ("Block", "Filesystem")

_READ_WRITE_ONCE_POD = "ReadWriteOncePod"
_PVC_KIND = "PersistentVolumeClaim"
_DATA_SOURCE_KINDS = (("", _PVC_KIND), ("snapshot.storage.k8s.io", "VolumeSnapshot"))
"""The API groups and kinds that dataSource supports. dataSourceRef supports any."""
_NOT_A_PVC_DETAIL = f"must be '{_PVC_KIND}' when referencing the default apiGroup"
_SIZE_PATH = "spec.resources.requests.storage"
_ATTRIBUTES_CLASS_KEY = "volumeAttributesClassName"
_RESIZE_STATUSES_PATH = "status.allocatedResourceStatuses"
_RESIZE_STATES = (
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
)
_IMMUTABLE_SPEC_DETAIL = (
    "spec is immutable after creation except resources.requests and volumeAttributesClassName for "
    "bound claims"
)


class PersistentVolumeClaims(Strategy):
    """v1 PersistentVolumeClaim."""

    has_status = True
    skips_schema_validation = True
    columns = volume_columns.CLAIMS

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Set the phase to Pending, and sync dataSource with dataSourceRef."""
        obj["status"] = {"phase": "Pending"}
        _sync_data_sources(trees.ensure(obj, "spec"), stored_data_source=None)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Prepare the update as for any resource, and sync dataSource with dataSourceRef."""
        super().prepare_for_update(new, old, ctx)
        if not ctx.subresource:
            _sync_data_sources(trees.ensure(new, "spec"), trees.at(old, "spec.dataSource"))

    def validate(self, obj: Json) -> Causes:
        yield from validate_claim_spec(trees.dict_at(obj, "spec"), "spec")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Allow setting volumeName once, and changing a bound PVC's size or attributes class.

        An update of the status subresource fails only for errors that the stored PVC does not have.
        """
        if subresource:
            yield from checks.newly_invalid(_validate_status, new, old)
            return
        yield from _validate_spec_update(new, old)
        yield from _validate_size_update(new, old)
        mode = trees.at(new, "spec.volumeMode")
        yield from checks.immutable("volumeMode", mode, trees.at(old, "spec.volumeMode"))
        yield from _validate_attributes_class_update(new, old)


def _validate_spec_update(new: Json, old: Json) -> Causes:
    """Take the allowed changes out of copies of both specs, and require the rest to be equal."""
    new_rest = dict(trees.dict_at(new, "spec"))
    old_rest = dict(trees.dict_at(old, "spec"))
    if not old_rest.get("volumeName"):
        old_rest["volumeName"] = new_rest.get("volumeName", "")
        new_rest.setdefault("volumeName", "")
    yield from _validate_and_remove_storage_class_change(
        new, old, new_rest=new_rest, old_rest=old_rest
    )
    if trees.text_at(new, "status.phase") == "Bound":
        for spec in (new_rest, old_rest):
            spec["resources"] = _without_size(spec.get("resources") or {})
            spec.pop(_ATTRIBUTES_CLASS_KEY, None)
    if new_rest != old_rest:
        yield checks.forbidden(
            "spec", f"{_IMMUTABLE_SPEC_DETAIL}\n{diffs.unified(old_rest, new_rest)}"
        )


def _validate_size_update(new: Json, old: Json) -> Causes:
    """Let the request shrink, as after a failed expansion, if it stays above the capacity."""
    new_size = quantity.parse(trees.text_at(new, _SIZE_PATH) or "0")
    old_size = quantity.parse(trees.text_at(old, _SIZE_PATH) or "0")
    if new_size < old_size:
        capacity = quantity.parse(trees.text_at(old, "status.capacity.storage") or "0")
        if new_size <= capacity:
            yield checks.forbidden(_SIZE_PATH, "field can not be less than status.capacity")


def _validate_attributes_class_update(new: Json, old: Json) -> Causes:
    """Forbid unsetting the VolumeAttributesClass once one has been applied to the volume."""
    new_class = trees.at(new, f"spec.{_ATTRIBUTES_CLASS_KEY}")
    old_class = trees.at(old, f"spec.{_ATTRIBUTES_CLASS_KEY}")
    applied_class_path = "status.currentVolumeAttributesClassName"
    unsets_class = new_class != old_class and not new_class
    if unsets_class and trees.at(old, applied_class_path) is not None:
        value_text = "nil" if new_class is None else "empty string"
        detail = f"update to {value_text} is forbidden when {applied_class_path} is not nil"
        yield checks.forbidden(f"spec.{_ATTRIBUTES_CLASS_KEY}", detail)


def validate_claim_spec(spec: Json, field: str) -> Causes:
    """Validate the PVC spec at `field`."""
    if not spec.get("accessModes"):
        yield checks.required(f"{field}.accessModes", "at least 1 access mode is required")
    yield from checks.label_selector(f"{field}.selector", spec.get("selector"))
    yield from validate_access_modes(spec, field)
    size = trees.at(spec, "resources.requests.storage")
    size_field = f"{field}.resources[storage]"
    if size is None:
        yield checks.required(size_field)
    elif quantity.parse(size) <= 0:
        yield checks.invalid(size_field, str(size), "must be greater than zero")
    yield from validate_storage_class_name(spec, f"{field}.storageClassName")
    yield from validate_volume_mode(spec, field)
    yield from _validate_data_sources(spec, field)
    if class_name := spec.get(_ATTRIBUTES_CLASS_KEY):
        yield from checks.named(
            f"{field}.{_ATTRIBUTES_CLASS_KEY}", class_name, names.dns1123_subdomain_errors
        )


def validate_access_modes(spec: Json, field: str) -> Causes:
    """Validate the accessModes of a PV or PVC."""
    field = f"{field}.accessModes"
    modes = trees.list_at(spec, "accessModes")
    for mode in modes:
        if mode not in ACCESS_MODES:
            yield checks.not_supported(field, mode, ACCESS_MODES)
    if _READ_WRITE_ONCE_POD in modes and any(
        mode in ACCESS_MODES and mode != _READ_WRITE_ONCE_POD for mode in modes
    ):
        yield checks.forbidden(field, f"may not use {_READ_WRITE_ONCE_POD} with other access modes")


def validate_storage_class_name(spec: Json, field: str) -> Causes:
    """Validate the storageClassName, if set."""
    if class_name := spec.get("storageClassName"):
        yield from checks.named(field, class_name, names.dns1123_subdomain_errors)


def validate_volume_mode(spec: Json, field: str) -> Causes:
    """Validate the volumeMode, if set."""
    mode = spec.get("volumeMode")
    if mode is not None and mode not in VOLUME_MODES:
        yield checks.not_supported(f"{field}.volumeMode", mode, VOLUME_MODES)


def _validate_status(pvc: Json) -> Causes:
    for field in ("status.capacity", "status.allocatedResources"):
        for name, amount in trees.dict_at(pvc, field).items():
            if (size := quantity.parse(amount)) < 0:
                detail = "must be a valid resource quantity"
                yield checks.invalid(f"{field}[{name}]", int(size), detail)
    for field in (_RESIZE_STATUSES_PATH, "status.allocatedResources"):
        for name in trees.dict_at(pvc, field):
            yield from checks.named(field, name, names.qualified_name_errors)
            if is_native(name):
                yield from checks.one_of(field, name, ("storage",))
    for name, state in trees.dict_at(pvc, _RESIZE_STATUSES_PATH).items():
        if state not in _RESIZE_STATES:
            yield checks.not_supported(_RESIZE_STATUSES_PATH, name, _RESIZE_STATES)


def _validate_data_sources(spec: Json, field: str) -> Causes:
    data_source = spec.get("dataSource")
    data_source_ref = spec.get("dataSourceRef")
    for source, source_field in (
        (data_source, f"{field}.dataSource"),
        (data_source_ref, f"{field}.dataSourceRef"),
    ):
        if source is None:
            continue
        for key in ("name", "kind"):
            if not source.get(key):
                yield checks.required(f"{source_field}.{key}")
        group = source.get("apiGroup") or ""
        kind = source.get("kind") or ""
        if group:
            yield from checks.named(
                f"{source_field}.apiGroup", group, names.dns1123_subdomain_errors
            )
        elif kind != _PVC_KIND:
            yield checks.invalid(source_field, kind, _NOT_A_PVC_DETAIL)
        if source_namespace := source.get("namespace"):
            yield from checks.named(
                f"{source_field}.namespace", source_namespace, names.dns1123_label_errors
            )
    if data_source is None or data_source_ref is None:
        return
    if data_source_ref.get("namespace"):
        detail = "may not be specified when dataSourceRef.namespace is specified"
        yield checks.invalid(field, {}, detail)
    elif any(
        data_source.get(key) != data_source_ref.get(key) for key in ("apiGroup", "kind", "name")
    ):
        yield checks.invalid(field, {}, "must match dataSourceRef")


def is_dropped_source(source: Any) -> bool:
    """Return whether a new PVC's dataSource is of a kind that only dataSourceRef supports."""
    return (
        source is not None
        and (source.get("apiGroup") or "", source.get("kind")) not in _DATA_SOURCE_KINDS
    )


def _sync_data_sources(spec: Json, stored_data_source: Any) -> None:
    """If only one of dataSource and dataSourceRef is set, copy it to the other.

    First, a dataSource that is neither a PVC nor a VolumeSnapshot is dropped, unless the spec also
    has a dataSourceRef or the stored PVC already had a dataSource.
    """
    data_source = spec.get("dataSource")
    data_source_ref = spec.get("dataSourceRef")
    if stored_data_source is None and data_source_ref is None and is_dropped_source(data_source):
        spec.pop("dataSource")
        data_source = None
    if data_source and not data_source_ref:
        spec["dataSourceRef"] = dict(data_source)
    elif data_source_ref and not data_source and not data_source_ref.get("namespace"):
        spec["dataSource"] = trees.without(data_source_ref, "namespace")


def _validate_and_remove_storage_class_change(
    new: Json, old: Json, new_rest: Json, old_rest: Json
) -> Causes:
    """Allow storageClassName to be set late, or migrated from the beta annotation.

    `new_rest` and `old_rest` are copies of the two specs. An allowed change is removed from
    `new_rest`, so that it compares equal to `old_rest`.
    """
    new_annotation = trees.annotations_of(new).get(well_known.BETA_STORAGE_CLASS)
    old_annotation = trees.annotations_of(old).get(well_known.BETA_STORAGE_CLASS)
    class_name = new_rest.get("storageClassName")
    is_newly_set = class_name is not None and old_rest.get("storageClassName") is None
    is_migrated = (
        is_newly_set and old_annotation == class_name and new_annotation in (None, old_annotation)
    )
    if not is_migrated:
        field = f"metadata.annotations.{well_known.BETA_STORAGE_CLASS}"
        yield from checks.immutable(field, new_annotation or "", old_annotation or "")
    if is_newly_set and old_annotation in (None, class_name):
        new_rest.pop("storageClassName")


def _without_size(resources: Json) -> Json:
    requests = trees.without(trees.dict_at(resources, "requests"), "storage")
    return {**resources, "requests": requests}
