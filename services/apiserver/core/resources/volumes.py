"""Validation of the volumes of a pod or pod template.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidateVolumes, validateVolumeSource,
validateProjectionSources).
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from pybernetes.machinery import names, quantity
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import certificate_rules, checks
from ..rules.checks import Causes
from . import account_volumes, volume_sources
from .environment import validate_field_reference, validate_resource_reference
from .volumeclaims import validate_claim_spec

SOURCE_KINDS: Final = (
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

_RANK_BY_KIND = {kind: rank for rank, kind in enumerate(SOURCE_KINDS)}
# How Kubernetes spells some sources in error paths, typo included.
_SPELLING_AS_EXTRA_SOURCE = {"cephfs": "cephFS", "downwardAPI": "downwarAPI"}
_SPELLING_AS_FIRST_SOURCE = {"gcePersistentDisk": "persistentDisk"}
_FILE_MODE_MAX = 0o777
_INVALID_MODE_DETAIL = "must be a number between 0 and 0777 (octal), both inclusive"
_METADATA_KEYS = ("annotations", "labels", "name", "namespace", "uid")
_DOWNWARD_FIELDS = tuple(f"metadata.{key}" for key in _METADATA_KEYS)
_DUPLICATE_PATH_DETAIL = "conflicting duplicate paths"
_CERTIFICATE_LIFETIME_S_MIN = 3600
_KEY_TYPES = ("RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519")
_CERTIFICATE_FILE_KEYS = ("credentialBundlePath", "keyPath", "certificateChainPath")
_PULL_POLICIES = ("Always", "IfNotPresent", "Never")


def validate_volumes(
    spec: Json, field: str, *, is_pod: bool
) -> tuple[dict[str, Json], list[Cause]]:
    """Validate a pod's volumes. Return the valid ones by name, and all errors.

    A volume that is not returned also makes its mounts invalid. `is_pod` is false for a template.
    """
    valid_volumes: dict[str, Json] = {}
    causes: list[Cause] = []
    for volume_field, volume in trees.indexed(spec, "volumes", base=f"{field}."):
        name = volume.get("name") or ""
        volume_causes = list(_require_one_valid_source(volume, volume_field, is_pod=is_pod))
        volume_causes += checks.required_name(
            f"{volume_field}.name", name, names.dns1123_label_errors
        )
        if name in valid_volumes:
            volume_causes.append(checks.duplicate(f"{volume_field}.name", name))
        if volume_causes:
            causes += volume_causes
        else:
            valid_volumes[name] = volume
            causes += _validate_image_and_certificate_names(volume, volume_field)
    return valid_volumes, causes


def _validate_image_and_certificate_names(volume: Json, field: str) -> Causes:
    """Validate the names of a volume's image, signers and bundles.

    A volume with only these errors still counts as valid, because they are ignored when the server
    emulates a release before 1.37.
    """
    # Only a template gets here without a reference: `_require_one_valid_source` rejects a pod.
    if "image" in volume and not trees.text_at(volume, "image.reference"):
        yield checks.required(f"{field}.image.reference")
    for source_field, source in trees.indexed(volume, "projected.sources", base=f"{field}."):
        if name := trees.text_at(source, "clusterTrustBundle.name"):
            # A bundle's name starts with its signer's, with colons in place of slashes.
            implied_signer = name.rpartition(":")[0].replace(":", "/")
            name_rule = certificate_rules.bundle_name(implied_signer)
            for message in name_rule(name):
                detail = f"not a valid clustertrustbundlename: {message}"
                yield checks.invalid(f"{source_field}.clusterTrustBundle.name", name, detail)
        if signer := trees.text_at(source, "clusterTrustBundle.signerName"):
            yield from certificate_rules.signer_name(
                f"{source_field}.clusterTrustBundle.signerName", signer
            )
        if (certificate := source.get("podCertificate")) is not None:
            yield from _validate_signer_settings(certificate, f"{source_field}.podCertificate")


def _validate_signer_settings(certificate: Json, field: str) -> Causes:
    signer = certificate.get("signerName") or ""
    yield from certificate_rules.signer_name(f"{field}.signerName", signer)
    annotations = trees.dict_at(certificate, "userAnnotations")
    yield from certificate_rules.user_annotations(f"{field}.userAnnotations", annotations)
    seconds = trees.int_at(certificate, "maxExpirationSeconds")
    limit_s = certificate_rules.lifetime_s_max(signer)
    if seconds > limit_s:
        detail = f"if provided, maxExpirationSeconds must be <= {limit_s}"
        yield checks.invalid(f"{field}.maxExpirationSeconds", seconds, detail)


def validate_ephemeral_pvc_names(pod: Json) -> Causes:
    """Validate the names of the PVCs that are generated for a pod's ephemeral volumes."""
    pod_name = trees.name_of(pod)
    pvc_names = set()
    for volume_field, volume in trees.indexed(pod, "spec.volumes"):
        if volume.get("ephemeral") is not None:
            pvc_name = f"{pod_name}-{volume.get('name') or ''}"
            pvc_names.add(pvc_name)
            for message in names.dns1123_subdomain_errors(pvc_name):
                detail = f'PVC name "{pvc_name}": {message}'
                yield checks.invalid(f"{volume_field}.name", volume.get("name") or "", detail)
    if not pvc_names:
        return
    for volume_field, volume in trees.indexed(pod, "spec.volumes"):
        pvc_name = trees.text_at(volume, "persistentVolumeClaim.claimName")
        if pvc_name in pvc_names:
            detail = "must not reference a PVC that gets created for an ephemeral volume"
            yield checks.invalid(
                f"{volume_field}.persistentVolumeClaim.claimName", pvc_name, detail
            )


def _require_one_valid_source(volume: Json, volume_field: str, *, is_pod: bool) -> Causes:
    set_kinds = [kind for kind in volume if kind in _RANK_BY_KIND and volume[kind] is not None]
    set_kinds.sort(key=_RANK_BY_KIND.__getitem__)
    if not set_kinds:
        yield checks.required(volume_field, volume_sources.NO_SOURCE)
        return
    first_kind = set_kinds[0]
    field = f"{volume_field}.{_SPELLING_AS_FIRST_SOURCE.get(first_kind, first_kind)}"
    source = volume[first_kind]
    if validator := _VALIDATOR_BY_KIND.get(first_kind):
        yield from validator(source, field)
    else:
        yield from volume_sources.validate_source(first_kind, source, field)
    # In a pod, a missing reference also makes the volume's mounts invalid.
    if first_kind == "image" and is_pod and not source.get("reference"):
        yield checks.required(f"{field}.reference")
    if first_kind == "iscsi":
        name = volume.get("name") or ""
        yield from volume_sources.validate_iscsi_portal_length(
            source, name, field=f"{volume_field}.name", reported_value=name
        )
    for extra_kind in set_kinds[1:]:
        yield checks.forbidden(
            f"{volume_field}.{_SPELLING_AS_EXTRA_SOURCE.get(extra_kind, extra_kind)}",
            volume_sources.MORE_THAN_ONE,
        )


def _validate_empty_dir(source: Json, field: str) -> Causes:
    limit = source.get("sizeLimit")
    if limit is not None and quantity.parse(limit) < 0:
        detail = "SizeLimit field must be a valid resource quantity"
        yield checks.forbidden(f"{field}.sizeLimit", detail)


def _validate_file_mode(value: Any, field: str) -> checks.CauseList:
    is_valid = value is None or 0 <= value <= _FILE_MODE_MAX
    return () if is_valid else [checks.invalid(field, value, _INVALID_MODE_DETAIL)]


def _secret_or_config_map_validator(name_key: str) -> Callable[[Json, str], Causes]:
    """Return the validator for a Secret or ConfigMap source, which is named under `name_key`."""

    def validate_source(source: Json, field: str) -> Causes:
        if not source.get(name_key):
            yield checks.required(f"{field}.{name_key}")
        yield from _validate_file_mode(source.get("defaultMode"), f"{field}.defaultMode")
        yield from _validate_items(source, field)

    return validate_source


def _validate_items(source: Json, field: str) -> Causes:
    for item_field, item in trees.indexed(source, "items", base=f"{field}."):
        for key in ("key", "path"):
            if not item.get(key):
                yield checks.required(f"{item_field}.{key}")
        yield from checks.local_path(f"{item_field}.path", item.get("path") or "")
        yield from _validate_file_mode(item.get("mode"), f"{item_field}.mode")


def _validate_downward_api(source: Json, field: str) -> Causes:
    """Validate a downwardAPI source. Item errors are reported at the source's path."""
    yield from _validate_file_mode(source.get("defaultMode"), f"{field}.defaultMode")
    for item in trees.list_at(source, "items"):
        field_ref = item.get("fieldRef")
        resource_ref = item.get("resourceFieldRef")
        yield from _validate_file_path(item, field)
        if field_ref is not None:
            yield from validate_field_reference(field_ref, f"{field}.fieldRef", _DOWNWARD_FIELDS)
            if resource_ref is not None:
                detail = "fieldRef and resourceFieldRef can not be specified simultaneously"
                yield checks.invalid(field, "resource", detail)
        elif resource_ref is not None:
            reference_field = f"{field}.resourceFieldRef"
            yield from validate_resource_reference(resource_ref, reference_field, is_file=True)
        else:
            yield checks.required(field, "one of fieldRef and resourceFieldRef is required")
        yield from _validate_file_mode(item.get("mode"), f"{field}.mode")


def _validate_projected(source: Json, field: str) -> Causes:
    # Nearly every pod has the standard ServiceAccount token volume, which is known to be valid.
    if source == account_volumes.PROJECTED:
        return
    yield from _validate_file_mode(source.get("defaultMode"), f"{field}.defaultMode")
    used_paths: set[str] = set()
    for entry_field, entry in trees.indexed(source, "sources", base=f"{field}."):
        set_kinds = [kind for kind in _VALIDATOR_BY_PROJECTION_KIND if entry.get(kind) is not None]
        for kind in set_kinds:
            projection = entry[kind]
            yield from _VALIDATOR_BY_PROJECTION_KIND[kind](projection, f"{entry_field}.{kind}")
            if kind == "serviceAccountToken":
                yield from _validate_file_path(projection, field)  # reported at the volume
            for shown_in_error, file_path in _projected_files(kind, projection):
                if file_path and file_path in used_paths:
                    yield checks.invalid(field, shown_in_error, _DUPLICATE_PATH_DETAIL)
                used_paths.add(file_path)
        if len(set_kinds) > 1:
            detail = "may not specify more than 1 volume type per source"
            yield checks.forbidden(entry_field, detail)


def _projected_files(kind: str, projection: Json) -> list[tuple[str, str]]:
    """Return (the value to show in an error, the file's path) for each file of a projection."""
    if kind == "podCertificate":
        file_paths = [projection.get(key) or "" for key in _CERTIFICATE_FILE_KEYS]
    elif kind == "clusterTrustBundle":
        file_paths = [projection.get("path") or ""]
    else:
        file_paths = [item.get("path") or "" for item in trees.list_at(projection, "items")]
        if kind != "downwardAPI":
            object_name = projection.get("name") or ""
            return [(object_name, file_path) for file_path in file_paths]
    return [(file_path, file_path) for file_path in file_paths]


def _validate_file_path(item_or_projection: Json, field: str) -> Causes:
    path = item_or_projection.get("path") or ""
    if not path:
        yield checks.required(f"{field}.path")
    yield from checks.local_path(f"{field}.path", path)


def _validate_secret_or_config_map_projection(projection: Json, field: str) -> Causes:
    if not projection.get("name"):
        yield checks.required(f"{field}.name")
    yield from _validate_items(projection, field)


def _validate_token(projection: Json, field: str) -> Causes:
    yield from checks.token_lifetime(
        f"{field}.expirationSeconds", projection.get("expirationSeconds", 0)
    )


def _validate_trust_bundle(projection: Json, field: str) -> Causes:
    name = projection.get("name")
    signer = projection.get("signerName")
    selector = projection.get("labelSelector")
    if name is not None and signer is not None:
        yield checks.invalid(field, projection, "only one of name and signerName may be used")
    elif name is not None:
        if not name:
            yield checks.required(f"{field}.name", "must be a valid object name")
        if selector is not None:
            detail = "labelSelector must be unset if name is specified"
            yield checks.invalid(f"{field}.labelSelector", selector, detail)
    elif signer is not None:
        if not signer:
            yield checks.required(f"{field}.signerName", "must be a valid signer name")
        yield from checks.label_selector(f"{field}.labelSelector", selector)
    else:
        yield checks.required(field, "either name or signerName must be specified")
    yield from _validate_file_path(projection, field)


def _validate_certificate(projection: Json, field: str) -> Causes:
    key_type = projection.get("keyType") or ""
    seconds = projection.get("maxExpirationSeconds")
    if key_type not in _KEY_TYPES:
        yield checks.not_supported(f"{field}.keyType", key_type, _KEY_TYPES)
    if seconds is not None and seconds < _CERTIFICATE_LIFETIME_S_MIN:
        detail = f"if provided, maxExpirationSeconds must be >= {_CERTIFICATE_LIFETIME_S_MIN}"
        yield checks.invalid(f"{field}.maxExpirationSeconds", seconds, detail)
    for key in _CERTIFICATE_FILE_KEYS:
        yield from checks.local_path(f"{field}.{key}", projection.get(key) or "")
    if not any(projection.get(key) for key in _CERTIFICATE_FILE_KEYS):
        detail = "specify at least one of credentialBundlePath, keyPath, and certificateChainPath"
        yield checks.required(field, detail)


def _validate_csi(source: Json, field: str) -> Causes:
    yield from checks.driver(f"{field}.driver", source.get("driver") or "")
    secret = source.get("nodePublishSecretRef")
    if secret is not None and not secret.get("name"):
        yield checks.required(f"{field}.nodePublishSecretRef.name")
    elif secret is not None:
        yield from checks.named(f"{field}.name", secret["name"], names.dns1123_subdomain_errors)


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
    for key, value in trees.dict_at(template, "metadata").items():
        if value and key not in ("annotations", "labels"):
            yield checks.forbidden(f"{field}.metadata.{key}", "cannot be set")
    yield from validate_claim_spec(trees.dict_at(template, "spec"), f"{field}.spec")


def _validate_cinder(source: Json, field: str) -> Causes:
    yield from volume_sources.validate_source("cinder", source, field)
    yield from volume_sources.require_secret_ref_keys(source, field, "name")


def _validate_storage_os(source: Json, field: str) -> Causes:
    yield from volume_sources.validate_source("storageos", source, field)
    yield from volume_sources.require_secret_ref_keys(source, field, "name")


def _validate_image(source: Json, field: str) -> Causes:
    yield from checks.required_one_of(
        f"{field}.pullPolicy", source.get("pullPolicy"), _PULL_POLICIES
    )


_VALIDATOR_BY_KIND: Final[Mapping[str, Callable[[Json, str], Causes]]] = {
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
_VALIDATOR_BY_PROJECTION_KIND: Final[Mapping[str, Callable[[Json, str], Causes]]] = {
    "secret": _validate_secret_or_config_map_projection,
    "configMap": _validate_secret_or_config_map_projection,
    "downwardAPI": _validate_downward_api,
    "serviceAccountToken": _validate_token,
    "clusterTrustBundle": _validate_trust_bundle,
    "podCertificate": _validate_certificate,
}
"""Validators of the sources in a projected volume."""
