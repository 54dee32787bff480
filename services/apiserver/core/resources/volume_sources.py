"""Validation of the volume sources of pods and PersistentVolumes (PVs).

Source: Kubernetes pkg/apis/core/validation/validation.go (validateHostPathVolumeSource and its
neighbours).
"""

import re
from collections.abc import Callable, Mapping
from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

MORE_THAN_ONE: Final = "may not specify more than 1 volume type"
NO_SOURCE: Final = "must specify a volume type"
REQUIRED_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    "azureFile": ("secretName", "shareName"),
    "cephfs": ("monitors",),
    "cinder": ("volumeID",),
    "flexVolume": ("driver",),
    "gitRepo": ("repository",),
    "glusterfs": ("endpoints", "path"),
    "nfs": ("server", "path"),
    "persistentVolumeClaim": ("claimName",),
    "photonPersistentDisk": ("pdID",),
    "portworxVolume": ("volumeID",),
    "rbd": ("monitors", "image"),
    "scaleIO": ("gateway", "system", "volumeName"),
    "vsphereVolume": ("volumePath",),
}
"""The required fields of each volume source."""

_HOST_PATH_TYPES = (
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
)
_PORTAL_LENGTH_MAX = 64
_TENANT_LENGTH_MAX = 64
_LUN_MAX = 255
_PARTITION_MAX = 255
_ISCSI_NAME_FORMS = {
    # For example, iqn.2001-04.com.example:storage
    "iqn": re.compile(r"iqn\.\d{4}-\d{2}\.([A-Za-z0-9.-]+)(:[^,;*&$|\s]+)$"),
    "eui": re.compile(r"^eui.[A-Za-z0-9]{16}$"),
    "naa": re.compile(r"^naa.[A-Za-z0-9]{32}$"),
}
_UNKNOWN_ISCSI_PREFIX_DETAIL = "must be valid format starting with iqn, eui, or naa"
_PORTAL_TOO_LONG_DETAIL = (
    "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if "
    "iscsi.initiatorName is specified."
)
_REGISTRY_FORM_DETAIL = "must be a host:port pair or multiple pairs separated by commas"
_RESERVED_DOMAINS = (".kubernetes.io", ".k8s.io")
_AZURE_CACHING_MODES = ("None", "ReadOnly", "ReadWrite")
_AZURE_KINDS = ("Dedicated", "Managed", "Shared")
_AZURE_MANAGED_URI_FORM = (
    "/subscriptions/{sub-id}/resourcegroups/{group-name}"
    "/providers/microsoft.compute/disks/{disk-id}"
)
_AZURE_BLOB_URI_FORM = (
    "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd"
)


def validate_source(kind: str, source: Json, field: str) -> Causes:
    """Validate a volume source of the given kind at `field`."""
    for key in REQUIRED_FIELDS.get(kind, ()):
        if not source.get(key):
            yield checks.required(f"{field}.{key}")
    validator = _VALIDATOR_BY_KIND.get(kind)
    if validator is not None:
        yield from validator(source, field)


def validate_iscsi_portal_length(
    source: Json, volume_name: str, field: str, reported_value: str
) -> Causes:
    """Check the combined length of an iSCSI volume's name and portal.

    The error quotes `reported_value`, which is the volume's name for a pod and the portal for a PV.
    """
    name_and_portal = f"{volume_name}:{source.get('targetPortal') or ''}"
    if (
        source.get("initiatorName") is not None
        and len(name_and_portal.encode()) > _PORTAL_LENGTH_MAX
    ):
        yield checks.invalid(field, reported_value, _PORTAL_TOO_LONG_DETAIL)


def require_secret_ref_keys(source: Json, field: str, *keys: str) -> Causes:
    """Require the given keys in a source's secretRef, if it has one."""
    secret = source.get("secretRef")
    if isinstance(secret, dict):
        for key in keys:
            if not secret.get(key):
                yield checks.required(f"{field}.secretRef.{key}")


def _validate_host_path(source: Json, field: str) -> Causes:
    path = source.get("path") or ""
    path_type = source.get("type")
    if not path:
        yield checks.required(f"{field}.path")
        return
    yield from checks.no_backsteps(f"{field}.path", path)
    if path_type is not None and path_type not in _HOST_PATH_TYPES:
        yield checks.not_supported(f"{field}.type", path_type, _HOST_PATH_TYPES)


def _validate_git(source: Json, field: str) -> Causes:
    yield from checks.descending_path(f"{field}.directory", source.get("directory") or "")


def _disk_validator(id_key: str) -> Callable[[Json, str], Causes]:
    """Return the validator for a cloud disk whose ID is in the field `id_key`."""

    def validate_disk(source: Json, field: str) -> Causes:
        if not source.get(id_key):
            yield checks.required(f"{field}.{id_key}")
        partition = source.get("partition") or 0
        # 0 means that no partition is set, which is why the message starts at 1.
        if not 0 <= partition <= _PARTITION_MAX:
            detail = f"must be between 1 and {_PARTITION_MAX}, inclusive"
            yield checks.invalid(f"{field}.partition", partition, detail)

    return validate_disk


def _validate_nfs(source: Json, field: str) -> Causes:
    path = source.get("path") or ""
    if not path.startswith("/"):
        yield checks.invalid(f"{field}.path", path, "must be an absolute path")


def _validate_iscsi(source: Json, field: str) -> Causes:
    if not source.get("targetPortal"):
        yield checks.required(f"{field}.targetPortal")
    if not source.get("iqn"):
        yield checks.required(f"{field}.iqn")
    else:
        yield from _validate_iscsi_name(source["iqn"], f"{field}.iqn")
    yield from checks.within(f"{field}.lun", source.get("lun"), 0, _LUN_MAX)
    needs_secret = source.get("chapAuthDiscovery") or source.get("chapAuthSession")
    if needs_secret and source.get("secretRef") is None:
        yield checks.required(f"{field}.secretRef")
    if (name := source.get("initiatorName")) is not None:
        yield from _validate_iscsi_name(name, f"{field}.initiatorname")


def _validate_iscsi_name(name: str, field: str) -> Causes:
    form = _ISCSI_NAME_FORMS.get(name[:3])
    if form is None:
        yield checks.invalid(field, name, _UNKNOWN_ISCSI_PREFIX_DETAIL)
    elif not form.search(name):
        yield checks.invalid(field, name, "must be valid format")


def _validate_fibre_channel(source: Json, field: str) -> Causes:
    wwns_field = f"{field}.targetWWNs"
    target_wwns = source.get("targetWWNs")
    wwids = source.get("wwids")
    if not target_wwns and not wwids:
        yield checks.required(wwns_field, "must specify either targetWWNs or wwids, but not both")
    if target_wwns and wwids:
        detail = "targetWWNs and wwids can not be specified simultaneously"
        yield checks.invalid(wwns_field, target_wwns, detail)
    if target_wwns and source.get("lun") is None:
        yield checks.required(f"{field}.lun", "lun is required if targetWWNs is specified")
    elif target_wwns:
        yield from checks.within(f"{field}.lun", source["lun"], 0, _LUN_MAX)


def _validate_flocker(source: Json, field: str) -> Causes:
    name = source.get("datasetName") or ""
    uid = source.get("datasetUUID")
    if not name and not uid:
        yield checks.required(field, "one of datasetName and datasetUUID is required")
    if name and uid:
        detail = "datasetName and datasetUUID can not be specified simultaneously"
        yield checks.invalid(field, "resource", detail)
    if "/" in name:
        yield checks.invalid(f"{field}.datasetName", name, "must not contain '/'")


def _validate_quobyte(source: Json, field: str) -> Causes:
    registry = source.get("registry") or ""
    if not registry:
        yield checks.required(f"{field}.registry", _REGISTRY_FORM_DETAIL)
    elif len(source.get("tenant") or "") > _TENANT_LENGTH_MAX:
        detail = f"must be a UUID and may not exceed a length of {_TENANT_LENGTH_MAX} characters"
        yield checks.required(f"{field}.tenant", detail)
    else:
        for host_and_port in registry.split(","):
            # Only the colon before the port counts, not those in an address like `[::1]:7861`.
            _, _, after_ipv6_address = host_and_port.rpartition("]")
            if after_ipv6_address.count(":") != 1:
                yield checks.invalid(f"{field}.registry", registry, _REGISTRY_FORM_DETAIL)
    if not source.get("volume"):
        yield checks.required(f"{field}.volume")


def _validate_flex(source: Json, field: str) -> Causes:
    for key in trees.dict_at(source, "options"):
        domain, _, _ = key.partition("/")
        if f".{domain.lower()}".endswith(_RESERVED_DOMAINS):
            detail = "kubernetes.io and k8s.io namespaces are reserved"
            yield checks.invalid(f"{field}.options[{key}]", key, detail)


def _validate_azure_disk(source: Json, field: str) -> Causes:
    uri = source.get("diskURI") or ""
    disk_kind = source.get("kind")
    for key in ("diskName", "diskURI"):
        if not source.get(key):
            yield checks.required(f"{field}.{key}")
    for key, supported in (("cachingMode", _AZURE_CACHING_MODES), ("kind", _AZURE_KINDS)):
        if source.get(key) is not None and source[key] not in supported:
            yield checks.not_supported(f"{field}.{key}", source[key], supported)
    prefix = "https://"
    form = _AZURE_BLOB_URI_FORM
    if disk_kind == "Managed":
        prefix = "/subscriptions/"
        form = _AZURE_MANAGED_URI_FORM
    if disk_kind is not None and not uri.startswith(prefix):
        yield checks.not_supported(f"{field}.diskURI", uri, (form,))


def _validate_storage_os(source: Json, field: str) -> Causes:
    yield from checks.required_name(
        f"{field}.volumeName", source.get("volumeName"), names.dns1123_label_errors
    )
    if volume_namespace := source.get("volumeNamespace"):
        yield from checks.named(
            f"{field}.volumeNamespace", volume_namespace, names.dns1123_label_errors
        )


_VALIDATOR_BY_KIND: Final[Mapping[str, Callable[[Json, str], Causes]]] = {
    "awsElasticBlockStore": _disk_validator("volumeID"),
    "azureDisk": _validate_azure_disk,
    "fc": _validate_fibre_channel,
    "flexVolume": _validate_flex,
    "flocker": _validate_flocker,
    "gcePersistentDisk": _disk_validator("pdName"),
    "gitRepo": _validate_git,
    "hostPath": _validate_host_path,
    "iscsi": _validate_iscsi,
    "nfs": _validate_nfs,
    "quobyte": _validate_quobyte,
    "storageos": _validate_storage_os,
}
