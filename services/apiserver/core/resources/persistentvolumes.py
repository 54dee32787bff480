"""v1 PersistentVolume (PV).

Source: Kubernetes pkg/registry/core/persistentvolume and pkg/apis/core/validation/validation.go
(ValidatePersistentVolumeSpec, ValidatePersistentVolumeUpdate).
"""

import posixpath
from collections.abc import Mapping
from typing import Any, Final

from pybernetes.machinery import names, quantity, timestamps, well_known
from pybernetes.machinery.resource import Json

from .. import trees
from ..resource import Context, Strategy, keep
from ..rules import checks, diffs
from ..rules.checks import Causes
from . import volume_columns, volume_sources
from .scheduling import validate_node_selector
from .volumeclaims import validate_access_modes, validate_storage_class_name, validate_volume_mode

SOURCE_KINDS: Final = (
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
)
"""Volume sources in validation order; the first one that is set is used."""

_SECRET_REF_KEYS_BY_KIND: Final[Mapping[str, tuple[str, ...]]] = {
    "cinder": ("name", "namespace"),
    "iscsi": ("name",),
    "storageos": ("name", "namespace"),
}
"""For each source, the keys that its secretRef must have."""
_CSI_SECRET_REFS: Final = (
    "controllerPublishSecretRef",
    "controllerExpandSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
)
_RECLAIM_POLICIES = ("Delete", "Recycle", "Retain")
_ATTRIBUTES_CLASS_KEY = "volumeAttributesClassName"
_TRANSITION_TIME_KEY = "lastPhaseTransitionTime"
_GA_LABEL_BY_BETA_LABEL: Final[Mapping[str, str]] = {
    well_known.BETA_ZONE: well_known.ZONE,
    well_known.BETA_REGION: well_known.REGION,
    well_known.BETA_OS: well_known.OS,
    well_known.BETA_ARCH: well_known.ARCH,
    well_known.BETA_INSTANCE_TYPE: well_known.INSTANCE_TYPE,
}


class PersistentVolumes(Strategy):
    """v1 PersistentVolume."""

    has_status = True
    skips_schema_validation = True
    columns = volume_columns.VOLUMES

    def default(self, obj: Json) -> None:
        """Default the reclaim policy to Retain and the volume mode to Filesystem."""
        spec = trees.ensure(obj, "spec")
        spec.setdefault("persistentVolumeReclaimPolicy", "Retain")
        spec.setdefault("volumeMode", "Filesystem")

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Set the phase to Pending and record the transition time."""
        obj["status"] = {"phase": "Pending", _TRANSITION_TIME_KEY: timestamps.format(ctx.now)}

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Prepare the update, and set lastPhaseTransitionTime if it changes the phase."""
        super().prepare_for_update(new, old, ctx)
        if ctx.subresource != "status":
            return
        status = new.get("status") or {}
        old_status = trees.dict_at(old, "status")
        old_time = old_status.get(_TRANSITION_TIME_KEY)
        client_sets_time = status.get(_TRANSITION_TIME_KEY) not in (None, old_time)
        if client_sets_time:
            return
        keep(status, old_status, _TRANSITION_TIME_KEY)
        if status.get("phase") != old_status.get("phase"):
            status[_TRANSITION_TIME_KEY] = timestamps.format(ctx.now)

    def validate_metadata(self, obj: Json) -> Causes:
        """Validate the identifier formed by the iSCSI portal and the PV's name."""
        source = trees.dict_at(obj, "spec.iscsi")
        field = "spec.iscsi.targetportal"
        portal = source.get("targetPortal") or ""
        yield from volume_sources.validate_iscsi_portal_length(
            source, volume_name=trees.name_of(obj), field=field, reported_value=portal
        )

    def validate(self, obj: Json) -> Causes:
        spec = trees.dict_at(obj, "spec")
        if not spec.get("accessModes"):
            yield checks.required("spec.accessModes")
        yield from validate_access_modes(spec, "spec")
        yield from _validate_capacity(trees.dict_at(spec, "capacity"), "spec.capacity")
        reclaim_policy = spec.get("persistentVolumeReclaimPolicy")
        yield from checks.one_of(
            "spec.persistentVolumeReclaimPolicy", reclaim_policy, _RECLAIM_POLICIES
        )
        if (affinity := spec.get("nodeAffinity")) is not None:
            node_selector = affinity.get("required")
            selector_field = "spec.nodeAffinity.required"
            if node_selector is None:
                yield checks.required(selector_field, "must specify required node constraints")
            else:
                yield from validate_node_selector(node_selector, selector_field)
        yield from _require_one_valid_source(spec, "spec")
        if reclaim_policy == "Recycle" and _is_root_directory(trees.text_at(spec, "hostPath.path")):
            detail = "may not be 'recycle' for a hostPath mount of '/'"
            yield checks.forbidden("spec.persistentVolumeReclaimPolicy", detail)
        yield from validate_storage_class_name(spec, "spec.storageClassName")
        yield from validate_volume_mode(spec, "spec")
        if (class_name := spec.get(_ATTRIBUTES_CLASS_KEY)) is not None:
            if not class_name:
                yield checks.required(
                    f"spec.{_ATTRIBUTES_CLASS_KEY}", "an empty string is disallowed"
                )
            else:
                yield from checks.named(
                    f"spec.{_ATTRIBUTES_CLASS_KEY}", class_name, names.dns1123_subdomain_errors
                )
            if spec.get("csi") is None:
                detail = f"has to be specified when using {_ATTRIBUTES_CLASS_KEY}"
                yield checks.required("spec.csi", detail)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The volume source, volumeMode and nodeAffinity are immutable."""
        if subresource:
            return
        new_spec = trees.dict_at(new, "spec")
        old_spec = trees.dict_at(old, "spec")
        new_source = _immutable_source(new_spec, old_spec=old_spec)
        old_source = _immutable_source(old_spec, old_spec=old_spec)
        if new_source != old_source:
            text = "spec.persistentvolumesource is immutable after creation\n"
            text += diffs.unified(old_source, new_source)
            yield checks.forbidden("spec.persistentvolumesource", text)
        yield from checks.immutable(
            "volumeMode", new_spec.get("volumeMode"), old_spec.get("volumeMode")
        )
        new_affinity = new_spec.get("nodeAffinity")
        old_affinity = old_spec.get("nodeAffinity")
        if (
            old_affinity is not None
            and new_affinity != old_affinity
            and new_affinity != _with_ga_labels(old_affinity)
        ):
            text = f"{checks.IMMUTABLE}, except for updating from beta label to GA"
            yield checks.invalid("nodeAffinity", new_affinity, text)
        if (
            old_spec.get(_ATTRIBUTES_CLASS_KEY) is not None
            and new_spec.get(_ATTRIBUTES_CLASS_KEY) is None
        ):
            text = "update from non-nil value to nil is forbidden"
            yield checks.forbidden(f"spec.{_ATTRIBUTES_CLASS_KEY}", text)


def _validate_capacity(capacity: Json, field: str) -> Causes:
    if not capacity:
        yield checks.required(field)
    if set(capacity) != {"storage"}:
        yield checks.not_supported(field, capacity or None, ("storage",))
    for name, amount in capacity.items():
        if quantity.parse(amount) <= 0:
            yield checks.invalid(f"{field}[{name}]", str(amount), "must be greater than zero")


def validate_inline_spec(spec: Json, field: str) -> Causes:
    """Validate the inlineVolumeSpec of a VolumeAttachment."""
    context = "in the context of inline volumes"
    for key in ("claimRef", "capacity", "nodeAffinity", "storageClassName"):
        if spec.get(key) is not None:
            yield checks.forbidden(f"{field}.{key}", f"may not be specified {context}")
    if spec.get("csi") is None:
        yield checks.required(f"{field}.csi", f"has to be specified {context}")
    if not spec.get("accessModes"):
        yield checks.required(f"{field}.accessModes")
    yield from validate_access_modes(spec, field)
    if spec.get("persistentVolumeReclaimPolicy", "Retain") != "Retain":
        detail = f"may only be Retain {context}"
        yield checks.forbidden(f"{field}.persistentVolumeReclaimPolicy", detail)
    if spec.get("volumeMode", "Filesystem") != "Filesystem":
        detail = f"may not specify volumeMode other than Filesystem {context}"
        yield checks.forbidden(f"{field}.volumeMode", detail)
    yield from _require_one_valid_source(spec, field)


def _require_one_valid_source(spec: Json, spec_field: str) -> Causes:
    source_kinds = [kind for kind in SOURCE_KINDS if spec.get(kind) is not None]
    if not source_kinds:
        yield checks.required(spec_field, volume_sources.NO_SOURCE)
    for index, kind in enumerate(source_kinds):
        # As in Kubernetes, a flexVolume is not reported as an additional source.
        if index > 0 and kind != "flexVolume":
            name_in_error = "cephFS" if kind == "cephfs" else kind
            yield checks.forbidden(f"{spec_field}.{name_in_error}", volume_sources.MORE_THAN_ONE)
        else:
            yield from _validate_source(spec, kind, spec_field)


def _validate_source(spec: Json, kind: str, spec_field: str) -> Causes:
    source = spec[kind]
    name_in_error = "persistentDisk" if kind == "gcePersistentDisk" else kind
    field = f"{spec_field}.{name_in_error}"
    yield from volume_sources.validate_source(kind, source, field)
    yield from volume_sources.require_secret_ref_keys(
        source, field, *_SECRET_REF_KEYS_BY_KIND.get(kind, ())
    )
    if kind == "csi":
        yield from _validate_csi(source, field)
    elif kind == "local":
        if not source.get("path"):
            yield checks.required(f"{field}.path")
        yield from checks.no_backsteps(f"{field}.path", source.get("path") or "")
        if spec.get("nodeAffinity") is None:
            yield checks.required(
                f"{spec_field}.nodeAffinity", "Local volume requires node affinity"
            )
    elif kind == "azureFile" and source.get("secretNamespace") == "":
        yield checks.required(f"{field}.secretNamespace")
    elif kind == "glusterfs" and (namespace := source.get("endpointsNamespace")) is not None:
        yield from checks.named(
            f"{field}.endpointsNamespace", namespace, names.dns1123_label_errors
        )


def _validate_csi(source: Json, field: str) -> Causes:
    yield from checks.driver(f"{field}.driver", source.get("driver") or "")
    if not source.get("volumeHandle"):
        yield checks.required(f"{field}.volumeHandle")
    for key in _CSI_SECRET_REFS:
        secret_ref = source.get(key)
        secret_field = f"{field}.{key}"
        if secret_ref is not None:
            name = secret_ref.get("name")
            namespace = secret_ref.get("namespace")
            yield from checks.required_name(
                f"{secret_field}.name", name, names.dns1123_subdomain_errors
            )
            yield from checks.required_name(
                f"{secret_field}.namespace", namespace, names.dns1123_label_errors
            )


def _is_root_directory(path: str) -> bool:
    return bool(path) and posixpath.normpath(path) in ("/", "//")


def _immutable_source(spec: Json, old_spec: Json) -> Json:
    """Return the part of a spec's volume source that an update must not change.

    That excludes controllerExpandSecretRef if `old_spec` has none, since it may be added later.
    """
    by_kind = {kind: spec[kind] for kind in SOURCE_KINDS if spec.get(kind) is not None}
    expand_secret_key = "controllerExpandSecretRef"
    if "csi" in by_kind and trees.at(old_spec, f"csi.{expand_secret_key}") is None:
        by_kind["csi"] = trees.without(by_kind["csi"], expand_secret_key)
    return by_kind


def _with_ga_labels(subtree: Any) -> Any:
    """Return a node affinity with beta labels replaced by their GA names."""
    if isinstance(subtree, list):
        return [_with_ga_labels(item) for item in subtree]
    if not isinstance(subtree, dict):
        return subtree
    renamed = {key: _with_ga_labels(value) for key, value in subtree.items()}
    if subtree.get("key") in _GA_LABEL_BY_BETA_LABEL:
        renamed["key"] = _GA_LABEL_BY_BETA_LABEL[subtree["key"]]
    return renamed
