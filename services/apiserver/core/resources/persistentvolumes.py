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
from . import volume_columns
from . import volume_sources as sources
from .scheduling import validate_node_selector
from .volumeclaims import validate_access_modes, validate_class, validate_volume_mode

KINDS: Final = (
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

_SECRET_KEYS: Final[Mapping[str, tuple[str, ...]]] = {
    "cinder": ("name", "namespace"),
    "iscsi": ("name",),
    "storageos": ("name", "namespace"),
}
"""For each source, the keys that its secretRef must have."""
_CSI_SECRETS: Final = (
    "controllerPublishSecretRef",
    "controllerExpandSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
)
_RECLAIM_POLICIES = ("Delete", "Recycle", "Retain")
_ATTRIBUTES_CLASS = "volumeAttributesClassName"
_TRANSITION_TIME = "lastPhaseTransitionTime"
_BETA_LABELS: Final[Mapping[str, str]] = {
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
        obj["status"] = {"phase": "Pending", _TRANSITION_TIME: timestamps.format(ctx.now)}

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Prepare the update, and set lastPhaseTransitionTime if it changes the phase."""
        super().prepare_for_update(new, old, ctx)
        if ctx.subresource != "status":
            return
        status = new.get("status") or {}
        before = trees.members(old, "status")
        if status.get(_TRANSITION_TIME) not in (None, before.get(_TRANSITION_TIME)):
            return  # the client has set a new time itself
        keep(status, before, _TRANSITION_TIME)  # copies the stored time into `status`
        if status.get("phase") != before.get("phase"):
            status[_TRANSITION_TIME] = timestamps.format(ctx.now)

    def validate_metadata(self, obj: Json) -> Causes:
        """Validate the identifier formed by the iSCSI portal and the PV's name."""
        source = trees.members(obj, "spec.iscsi")
        path = "spec.iscsi.targetportal"
        portal = source.get("targetPortal") or ""
        yield from sources.validate_portal(source, trees.name_of(obj), path, portal)

    def validate(self, obj: Json) -> Causes:
        spec = trees.members(obj, "spec")
        if not spec.get("accessModes"):
            yield checks.required("spec.accessModes")
        yield from validate_access_modes(spec, "spec")
        yield from _validate_capacity(trees.members(spec, "capacity"), "spec.capacity")
        policy = spec.get("persistentVolumeReclaimPolicy")
        yield from checks.one_of("spec.persistentVolumeReclaimPolicy", policy, _RECLAIM_POLICIES)
        if (affinity := spec.get("nodeAffinity")) is not None:
            required = affinity.get("required")
            path = "spec.nodeAffinity.required"
            if required is None:
                yield checks.required(path, "must specify required node constraints")
            else:
                yield from validate_node_selector(required, path)
        yield from _validate_source(spec, "spec")
        if policy == "Recycle" and _is_root(trees.text(spec, "hostPath.path")):
            text = "may not be 'recycle' for a hostPath mount of '/'"
            yield checks.forbidden("spec.persistentVolumeReclaimPolicy", text)
        yield from validate_class(spec, "spec.storageClassName")
        yield from validate_volume_mode(spec, "spec")
        if (class_name := spec.get(_ATTRIBUTES_CLASS)) is not None:
            if not class_name:
                yield checks.required(f"spec.{_ATTRIBUTES_CLASS}", "an empty string is disallowed")
            else:
                yield from checks.named(
                    f"spec.{_ATTRIBUTES_CLASS}", class_name, names.dns1123_subdomain
                )
            if spec.get("csi") is None:
                text = f"has to be specified when using {_ATTRIBUTES_CLASS}"
                yield checks.required("spec.csi", text)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The volume source, volumeMode and nodeAffinity are immutable."""
        if subresource:
            return
        after = trees.members(new, "spec")
        before = trees.members(old, "spec")
        source = _immutable_source(after, before)
        old_source = _immutable_source(before, before)
        if source != old_source:
            text = "spec.persistentvolumesource is immutable after creation\n"
            text += diffs.unified(old_source, source)
            yield checks.forbidden("spec.persistentvolumesource", text)
        yield from checks.immutable("volumeMode", after.get("volumeMode"), before.get("volumeMode"))
        affinity = after.get("nodeAffinity")
        old_affinity = before.get("nodeAffinity")
        if (
            old_affinity is not None
            and affinity != old_affinity
            and affinity != _with_ga_labels(old_affinity)
        ):
            text = f"{checks.IMMUTABLE}, except for updating from beta label to GA"
            yield checks.invalid("nodeAffinity", affinity, text)
        if before.get(_ATTRIBUTES_CLASS) is not None and after.get(_ATTRIBUTES_CLASS) is None:
            text = "update from non-nil value to nil is forbidden"
            yield checks.forbidden(f"spec.{_ATTRIBUTES_CLASS}", text)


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
    for key, only_value, text in (
        ("persistentVolumeReclaimPolicy", "Retain", "may only be"),
        ("volumeMode", "Filesystem", "may not specify volumeMode other than"),
    ):
        if spec.get(key, only_value) != only_value:
            yield checks.forbidden(f"{field}.{key}", f"{text} {only_value} {context}")
    yield from _validate_source(spec, field)


def _validate_source(spec: Json, path: str) -> Causes:
    source_kinds = [kind for kind in KINDS if spec.get(kind) is not None]
    if not source_kinds:
        yield checks.required(path, sources.NO_SOURCE)
    for index, kind in enumerate(source_kinds):
        # As in Kubernetes, a flexVolume is not reported as an additional source.
        if index > 0 and kind != "flexVolume":
            name = "cephFS" if kind == "cephfs" else kind
            yield checks.forbidden(f"{path}.{name}", sources.MORE_THAN_ONE)
        else:
            yield from _validate_kind(spec, kind, path)


def _validate_kind(spec: Json, kind: str, path: str) -> Causes:
    source = spec[kind]
    field = f"{path}.{'persistentDisk' if kind == 'gcePersistentDisk' else kind}"
    yield from sources.validate_source(kind, source, field)
    yield from sources.validate_secret(source, field, *_SECRET_KEYS.get(kind, ()))
    if kind == "csi":
        yield from _validate_csi(source, field)
    elif kind == "local":
        if not source.get("path"):
            yield checks.required(f"{field}.path")
        yield from checks.no_backsteps(f"{field}.path", source.get("path") or "")
        if spec.get("nodeAffinity") is None:
            yield checks.required(f"{path}.nodeAffinity", "Local volume requires node affinity")
    elif kind == "azureFile" and source.get("secretNamespace") == "":
        yield checks.required(f"{field}.secretNamespace")
    elif kind == "glusterfs" and (namespace := source.get("endpointsNamespace")) is not None:
        yield from checks.named(f"{field}.endpointsNamespace", namespace, names.dns1123_label)


def _validate_csi(source: Json, field: str) -> Causes:
    yield from checks.driver(f"{field}.driver", source.get("driver") or "")
    if not source.get("volumeHandle"):
        yield checks.required(f"{field}.volumeHandle")
    for key in _CSI_SECRETS:
        secret = source.get(key)
        path = f"{field}.{key}"
        if secret is not None:
            name = secret.get("name")
            namespace = secret.get("namespace")
            yield from checks.required_name(f"{path}.name", name, names.dns1123_subdomain)
            yield from checks.required_name(f"{path}.namespace", namespace, names.dns1123_label)


def _is_root(path: str) -> bool:
    return bool(path) and posixpath.normpath(path) in ("/", "//")


def _immutable_source(spec: Json, old_spec: Json) -> Json:
    """Return the part of a spec's volume source that an update must not change.

    That excludes controllerExpandSecretRef if `old_spec` has none, since it may be added later.
    """
    by_kind = {kind: spec[kind] for kind in KINDS if spec.get(kind) is not None}
    secret = "controllerExpandSecretRef"
    if "csi" in by_kind and trees.at(old_spec, f"csi.{secret}") is None:
        by_kind["csi"] = trees.without(by_kind["csi"], secret)
    return by_kind


def _with_ga_labels(subtree: Any) -> Any:
    """Return a node affinity with beta labels replaced by their GA names."""
    if isinstance(subtree, list):
        return [_with_ga_labels(item) for item in subtree]
    if not isinstance(subtree, dict):
        return subtree
    renamed = {key: _with_ga_labels(value) for key, value in subtree.items()}
    if subtree.get("key") in _BETA_LABELS:
        renamed["key"] = _BETA_LABELS[subtree["key"]]
    return renamed
