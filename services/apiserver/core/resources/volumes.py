"""Validation of the volumes of a pod or pod template.

Each validator yields `Causes`: one error for each invalid field. Its `field` is the path at
which errors are reported, such as `spec.volumes[0].secret`. The functions of `trees` read JSON by a
dotted path; `trees.indexed` pairs each item of a list with its field path.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidateVolumes, validateVolumeSource,
validateProjectionSources).
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from pybernetes.machinery import names, quantity
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.certificate_rules import (
    bundle_name,
    lifetime_s_max,
    signer_name,
    user_annotations,
)
from ..rules.checks import Causes
from . import account_volumes
from . import volume_sources as sources
from .environment import validate_field_reference, validate_resource_reference
from .volumeclaims import validate_claim_spec

KINDS: Final = (
    "emptyDir",
    "hostPath",
    "gitRepo",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "secret",
    "nfs",
    "iscsi",
    "glusterfs",
    "flocker",
    "persistentVolumeClaim",
    "rbd",
    "cinder",
    "cephfs",
    "quobyte",
    "downwardAPI",
    "fc",
    "flexVolume",
    "configMap",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "storageos",
    "projected",
    "scaleIO",
    "csi",
    "ephemeral",
    "image",
)
"""Volume sources in validation order; the first one that is set is used."""

_RANKS = {kind: rank for rank, kind in enumerate(KINDS)}
# How Kubernetes spells some sources in error paths, typo included.
_CONFLICT_FIELD_NAMES = {"cephfs": "cephFS", "downwardAPI": "downwarAPI"}
_SOURCE_FIELD_NAMES = {"gcePersistentDisk": "persistentDisk"}
_FILE_MODE_MAX = 0o777
_INVALID_MODE_MESSAGE = "must be a number between 0 and 0777 (octal), both inclusive"
_METADATA_KEYS = ("annotations", "labels", "name", "namespace", "uid")
_DOWNWARD_FIELDS = tuple(f"metadata.{key}" for key in _METADATA_KEYS)
_SAME_PATH = "conflicting duplicate paths"
_CERTIFICATE_S_MIN = 3600
_KEY_TYPES = ("RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519")
_KEY_PATHS = ("credentialBundlePath", "keyPath", "certificateChainPath")
_PULL_POLICIES = ("Always", "IfNotPresent", "Never")


def validate_volumes(
    spec: Json, field: str, *, is_pod: bool
) -> tuple[dict[str, Json], list[Cause]]:
    """Validate a pod's volumes. Return the valid ones by name, and all errors.

    A volume that is not returned also makes its mounts invalid. `is_pod` is false for a template.
    """
    valid: dict[str, Json] = {}
    causes: list[Cause] = []
    for path, volume in trees.indexed(spec, "volumes", f"{field}."):
        name = volume.get("name") or ""
        source_causes = list(_validate_source(volume, path, is_pod=is_pod))
        source_causes += checks.required_name(f"{path}.name", name, names.dns1123_label)
        if name in valid:
            source_causes.append(checks.duplicate(f"{path}.name", name))
        if source_causes:
            causes += source_causes
        else:
            valid[name] = volume
            causes += _validate_references(volume, path)
    return valid, causes


def _validate_references(volume: Json, field: str) -> Causes:
    """Validate the names of a volume's image, signers and bundles.

    A volume with only these errors still counts as valid, because they are ignored when the server
    emulates a release before 1.37.
    """
    # Only a pod template gets here without a reference; `_validate_source` rejects a pod.
    if "image" in volume and not trees.text(volume, "image.reference"):
        yield checks.required(f"{field}.image.reference")
    for path, source in trees.indexed(volume, "projected.sources", f"{field}."):
        if name := trees.text(source, "clusterTrustBundle.name"):
            # A bundle's name starts with its signer's, with colons in place of slashes.
            implied_signer = name.rpartition(":")[0].replace(":", "/")
            name_rule = bundle_name(implied_signer)
            for message in name_rule(name):
                text = f"not a valid clustertrustbundlename: {message}"
                yield checks.invalid(f"{path}.clusterTrustBundle.name", name, text)
        if signer := trees.text(source, "clusterTrustBundle.signerName"):
            yield from signer_name(f"{path}.clusterTrustBundle.signerName", signer)
        if (certificate := source.get("podCertificate")) is not None:
            yield from _validate_signer_settings(certificate, f"{path}.podCertificate")


def _validate_signer_settings(certificate: Json, field: str) -> Causes:
    signer = certificate.get("signerName") or ""
    yield from signer_name(f"{field}.signerName", signer)
    annotations = trees.members(certificate, "userAnnotations")
    yield from user_annotations(f"{field}.userAnnotations", annotations)
    seconds = trees.count(certificate, "maxExpirationSeconds")
    limit_s = lifetime_s_max(signer)
    if seconds > limit_s:
        text = f"if provided, maxExpirationSeconds must be <= {limit_s}"
        yield checks.invalid(f"{field}.maxExpirationSeconds", seconds, text)


def validate_ephemeral_pvc_names(pod: Json) -> Causes:
    """Validate the names of the PVCs that are generated for a pod's ephemeral volumes."""
    name = trees.name_of(pod)
    pvc_names = set()
    for path, volume in trees.indexed(pod, "spec.volumes"):
        if volume.get("ephemeral") is not None:
            pvc_name = f"{name}-{volume.get('name') or ''}"
            pvc_names.add(pvc_name)
            for message in names.dns1123_subdomain(pvc_name):
                text = f'PVC name "{pvc_name}": {message}'
                yield checks.invalid(f"{path}.name", volume.get("name") or "", text)
    if not pvc_names:
        return
    for path, volume in trees.indexed(pod, "spec.volumes"):
        pvc_name = trees.text(volume, "persistentVolumeClaim.claimName")
        if pvc_name in pvc_names:
            text = "must not reference a PVC that gets created for an ephemeral volume"
            yield checks.invalid(f"{path}.persistentVolumeClaim.claimName", pvc_name, text)


def _validate_source(volume: Json, path: str, *, is_pod: bool) -> Causes:
    set_kinds = [kind for kind in volume if kind in _RANKS and volume[kind] is not None]
    set_kinds.sort(key=_RANKS.__getitem__)
    if not set_kinds:
        yield checks.required(path, sources.NO_SOURCE)
        return
    first = set_kinds[0]
    field = f"{path}.{_SOURCE_FIELD_NAMES.get(first, first)}"
    source = volume[first]
    if rule := _VALIDATORS.get(first):
        yield from rule(source, field)
    else:
        yield from sources.validate_source(first, source, field)
    # Unlike the check in `_validate_references`, this one also makes the volume's mounts invalid.
    if first == "image" and is_pod and not source.get("reference"):
        yield checks.required(f"{field}.reference")
    if first == "iscsi":
        name = volume.get("name") or ""
        yield from sources.validate_portal(source, name, path=f"{path}.name", reported_value=name)
    for extra in set_kinds[1:]:
        yield checks.forbidden(
            f"{path}.{_CONFLICT_FIELD_NAMES.get(extra, extra)}", sources.MORE_THAN_ONE
        )


def _validate_empty_dir(source: Json, field: str) -> Causes:
    limit = source.get("sizeLimit")
    if limit is not None and quantity.parse(limit) < 0:
        text = "SizeLimit field must be a valid resource quantity"
        yield checks.forbidden(f"{field}.sizeLimit", text)


def _validate_file_mode(value: Any, field: str) -> checks.CauseList:
    is_valid = value is None or 0 <= value <= _FILE_MODE_MAX
    return () if is_valid else [checks.invalid(field, value, _INVALID_MODE_MESSAGE)]


def _secret_or_config_map_validator(key: str) -> Callable[[Json, str], Causes]:
    """Return the validator for a Secret or ConfigMap source whose name is in the field `key`."""

    def rule(source: Json, field: str) -> Causes:
        if not source.get(key):
            yield checks.required(f"{field}.{key}")
        yield from _validate_file_mode(source.get("defaultMode"), f"{field}.defaultMode")
        yield from _validate_items(source, field)

    return rule


def _validate_items(source: Json, field: str) -> Causes:
    for path, item in trees.indexed(source, "items", f"{field}."):
        for key in ("key", "path"):
            if not item.get(key):
                yield checks.required(f"{path}.{key}")
        yield from checks.local_path(f"{path}.path", item.get("path") or "")
        yield from _validate_file_mode(item.get("mode"), f"{path}.mode")


def _validate_downward_api(source: Json, field: str) -> Causes:
    """Validate a downwardAPI source. Item errors are reported at the source's path."""
    yield from _validate_file_mode(source.get("defaultMode"), f"{field}.defaultMode")
    for item in trees.items(source, "items"):
        field_ref = item.get("fieldRef")
        resource_ref = item.get("resourceFieldRef")
        yield from _validate_file_path(item, field)
        if field_ref is not None:
            yield from validate_field_reference(field_ref, f"{field}.fieldRef", _DOWNWARD_FIELDS)
            if resource_ref is not None:
                text = "fieldRef and resourceFieldRef can not be specified simultaneously"
                yield checks.invalid(field, "resource", text)
        elif resource_ref is not None:
            path = f"{field}.resourceFieldRef"
            yield from validate_resource_reference(resource_ref, path, is_file=True)
        else:
            yield checks.required(field, "one of fieldRef and resourceFieldRef is required")
        yield from _validate_file_mode(item.get("mode"), f"{field}.mode")


def _validate_projected(source: Json, field: str) -> Causes:
    # Nearly every pod has the standard ServiceAccount token volume, which is known to be valid.
    if source == account_volumes.PROJECTED:
        return
    yield from _validate_file_mode(source.get("defaultMode"), f"{field}.defaultMode")
    used_paths: set[str] = set()
    for path, projection in trees.indexed(source, "sources", f"{field}."):
        set_kinds = [kind for kind in _PROJECTIONS if projection.get(kind) is not None]
        for kind in set_kinds:
            part = projection[kind]
            yield from _PROJECTIONS[kind](part, f"{path}.{kind}")
            if kind == "serviceAccountToken":
                yield from _validate_file_path(part, field)  # reported at the volume
            for value, file_path in _projected_paths(kind, part):
                if file_path and file_path in used_paths:
                    yield checks.invalid(field, value, _SAME_PATH)
                used_paths.add(file_path)
        if len(set_kinds) > 1:
            text = "may not specify more than 1 volume type per source"
            yield checks.forbidden(path, text)


def _projected_paths(kind: str, part: Json) -> list[tuple[str, str]]:
    """Return (value, path) for each file of a projection.

    If the path is a duplicate, the error shows the value. That is the name of the Secret or
    ConfigMap, and for other kinds the path itself.
    """
    if kind == "podCertificate":
        file_paths = [(part.get(key) or "", part.get(key) or "") for key in _KEY_PATHS]
    elif kind == "clusterTrustBundle":
        file_paths = [(part.get("path") or "", part.get("path") or "")]
    else:
        name = part.get("name") or ""
        item_paths = [item.get("path") or "" for item in trees.items(part, "items")]
        file_paths = [(path if kind == "downwardAPI" else name, path) for path in item_paths]
    return file_paths


def _validate_file_path(part: Json, field: str) -> Causes:
    path = part.get("path") or ""
    if not path:
        yield checks.required(f"{field}.path")
    yield from checks.local_path(f"{field}.path", path)


def _validate_secret_or_config_map(part: Json, field: str) -> Causes:
    if not part.get("name"):
        yield checks.required(f"{field}.name")
    yield from _validate_items(part, field)


def _validate_token(part: Json, field: str) -> Causes:
    yield from checks.token_lifetime(f"{field}.expirationSeconds", part.get("expirationSeconds", 0))


def _validate_trust_bundle(part: Json, field: str) -> Causes:
    name = part.get("name")
    signer = part.get("signerName")
    selector = part.get("labelSelector")
    if name is not None and signer is not None:
        yield checks.invalid(field, part, "only one of name and signerName may be used")
    elif name is not None:
        if not name:
            yield checks.required(f"{field}.name", "must be a valid object name")
        if selector is not None:
            text = "labelSelector must be unset if name is specified"
            yield checks.invalid(f"{field}.labelSelector", selector, text)
    elif signer is not None:
        if not signer:
            yield checks.required(f"{field}.signerName", "must be a valid signer name")
        yield from checks.label_selector(f"{field}.labelSelector", selector)
    else:
        yield checks.required(field, "either name or signerName must be specified")
    yield from _validate_file_path(part, field)


def _validate_certificate(part: Json, field: str) -> Causes:
    key_type = part.get("keyType") or ""
    seconds = part.get("maxExpirationSeconds")
    if key_type not in _KEY_TYPES:
        yield checks.not_supported(f"{field}.keyType", key_type, _KEY_TYPES)
    if seconds is not None and seconds < _CERTIFICATE_S_MIN:
        text = f"if provided, maxExpirationSeconds must be >= {_CERTIFICATE_S_MIN}"
        yield checks.invalid(f"{field}.maxExpirationSeconds", seconds, text)
    for key in _KEY_PATHS:
        yield from checks.local_path(f"{field}.{key}", part.get(key) or "")
    if not any(part.get(key) for key in _KEY_PATHS):
        text = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath"
        yield checks.required(field, text)


def _validate_csi(source: Json, field: str) -> Causes:
    yield from checks.driver(f"{field}.driver", source.get("driver") or "")
    secret = source.get("nodePublishSecretRef")
    if secret is not None and not secret.get("name"):
        yield checks.required(f"{field}.nodePublishSecretRef.name")
    elif secret is not None:
        yield from checks.named(f"{field}.name", secret["name"], names.dns1123_subdomain)


def _validate_ephemeral(source: Json, field: str) -> Causes:
    template = source.get("volumeClaimTemplate")
    field = f"{field}.volumeClaimTemplate"
    if template is None:
        yield checks.required(field)
        return
    yield from checks.annotation_keys(
        f"{field}.metadata.annotations", trees.annotations_of(template)
    )
    yield from checks.labels(f"{field}.metadata.labels", trees.labels_of(template))
    for key, value in trees.members(template, "metadata").items():
        if value and key not in ("annotations", "labels"):
            yield checks.forbidden(f"{field}.metadata.{key}", "cannot be set")
    yield from validate_claim_spec(trees.members(template, "spec"), f"{field}.spec")


def _validate_cinder(source: Json, field: str) -> Causes:
    yield from sources.validate_source("cinder", source, field)
    yield from sources.validate_secret(source, field, "name")


def _validate_storage_os(source: Json, field: str) -> Causes:
    yield from sources.validate_source("storageos", source, field)
    yield from sources.validate_secret(source, field, "name")


def _validate_image(source: Json, field: str) -> Causes:
    yield from checks.required_one_of(
        f"{field}.pullPolicy", source.get("pullPolicy"), _PULL_POLICIES
    )


_VALIDATORS: Final[Mapping[str, Callable[[Json, str], Causes]]] = {
    "cinder": _validate_cinder,
    "configMap": _secret_or_config_map_validator("name"),
    "csi": _validate_csi,
    "downwardAPI": _validate_downward_api,
    "emptyDir": _validate_empty_dir,
    "ephemeral": _validate_ephemeral,
    "image": _validate_image,
    "projected": _validate_projected,
    "secret": _secret_or_config_map_validator("secretName"),
    "storageos": _validate_storage_os,
}
"""Validators of the sources with rules specific to pods. `volume_sources` has the others."""
_PROJECTIONS: Final[Mapping[str, Callable[[Json, str], Causes]]] = {
    "secret": _validate_secret_or_config_map,
    "configMap": _validate_secret_or_config_map,
    "downwardAPI": _validate_downward_api,
    "serviceAccountToken": _validate_token,
    "clusterTrustBundle": _validate_trust_bundle,
    "podCertificate": _validate_certificate,
}
"""Validators of the sources in a projected volume."""
