"""Validation of a container's volumeMounts and volumeDevices.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidateVolumeMounts,
ValidateVolumeDevices).
"""

from collections.abc import Mapping

from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

_PROPAGATION_MODES = ("Bidirectional", "HostToContainer", "None")
_RECURSIVE_READ_ONLY_MODES = ("Disabled", "Enabled", "IfPossible")
_BLOCK_SOURCES = ("persistentVolumeClaim", "ephemeral")


def validate_mounts(container: Json, field: str, volumes: Mapping[str, Json]) -> Causes:
    """Yield the errors in a container's volumeMounts and volumeDevices.

    `volumes` holds the pod's volumes by name.
    """
    device_paths = _paths_by_name(container, "volumeDevices", "devicePath")
    seen_paths: set[str] = set()
    for mount_field, mount in trees.indexed(container, "volumeMounts", base=f"{field}."):
        name = mount.get("name") or ""
        container_path = mount.get("mountPath") or ""
        yield from _validate_volume_name(name, f"{mount_field}.name", volumes)
        yield from _validate_container_path(container_path, f"{mount_field}.mountPath", seen_paths)
        seen_paths.add(container_path)
        if name in device_paths:
            yield checks.invalid(
                f"{mount_field}.name", name, "must not already exist in volumeDevices"
            )
        if container_path in device_paths.values():
            detail = "must not already exist as a path in volumeDevices"
            yield checks.invalid(f"{mount_field}.mountPath", container_path, detail)
        if "subPath" in mount or "subPathExpr" in mount:
            yield from _validate_sub_path(mount, mount_field, f"{field}.volumeMounts")
        if "mountPropagation" in mount or "recursiveReadOnly" in mount:
            is_privileged = bool(trees.at(container, "securityContext.privileged"))
            yield from _validate_modes(mount, f"{field}.volumeMounts", is_privileged=is_privileged)
    if device_paths:
        mount_paths = _paths_by_name(container, "volumeMounts", "mountPath")
        yield from _validate_devices(container, field, volumes, mount_paths)


def _paths_by_name(container: Json, list_name: str, path_key: str) -> dict[str, str]:
    """Map the volume names in one of a container's lists to their paths in the container."""
    return {
        item.get("name") or "": item.get(path_key) or ""
        for item in trees.list_at(container, list_name)
    }


def _validate_volume_name(name: str, field: str, volumes: Mapping[str, Json]) -> Causes:
    if not name:
        yield checks.required(field)
    if name not in volumes:
        yield checks.not_found(field, name)


def _validate_container_path(container_path: str, field: str, seen_paths: set[str]) -> Causes:
    if not container_path:
        yield checks.required(field)
    if container_path in seen_paths:
        yield checks.invalid(field, container_path, "must be unique")


def _validate_sub_path(mount: Json, mount_field: str, list_field: str) -> Causes:
    """Validate subPath and subPathExpr.

    An absolute path, or one with `..`, is reported under `list_field`, without the mount's index.
    """
    sub_path = mount.get("subPath") or ""
    expression = mount.get("subPathExpr") or ""
    if sub_path:
        yield from checks.descending_path(f"{list_field}.subPath", sub_path)
    if expression:
        if sub_path:
            detail = "subPathExpr and subPath are mutually exclusive"
            yield checks.invalid(f"{mount_field}.subPathExpr", expression, detail)
        yield from checks.descending_path(f"{list_field}.subPathExpr", expression)


def _validate_modes(mount: Json, field: str, *, is_privileged: bool) -> Causes:
    propagation = mount.get("mountPropagation")
    recursive_read_only = mount.get("recursiveReadOnly")
    if propagation is not None:
        mode_field = f"{field}.mountPropagation"
        if propagation not in _PROPAGATION_MODES:
            yield checks.not_supported(mode_field, propagation, _PROPAGATION_MODES)
        if propagation == "Bidirectional" and not is_privileged:
            detail = "Bidirectional mount propagation is available only to privileged containers"
            yield checks.forbidden(mode_field, detail)
    if recursive_read_only is None or recursive_read_only == "Disabled":
        return
    mode_field = f"{field}.recursiveReadOnly"
    if recursive_read_only not in _RECURSIVE_READ_ONLY_MODES:
        yield checks.not_supported(mode_field, recursive_read_only, _RECURSIVE_READ_ONLY_MODES)
        return
    if not mount.get("readOnly"):
        yield checks.forbidden(mode_field, "may only be specified when readOnly is true")
    if propagation not in (None, "None"):
        detail = "may only be specified when mountPropagation is None or not specified"
        yield checks.forbidden(mode_field, detail)


def _validate_devices(
    container: Json, field: str, volumes: Mapping[str, Json], mount_paths: Mapping[str, str]
) -> Causes:
    seen_names: set[str] = set()
    seen_paths: set[str] = set()
    for device_field, device in trees.indexed(container, "volumeDevices", base=f"{field}."):
        name = device.get("name") or ""
        container_path = device.get("devicePath") or ""
        if not name:
            yield checks.required(f"{device_field}.name")
        if name in seen_names:
            yield checks.invalid(f"{device_field}.name", name, "must be unique")
        if name not in volumes:
            yield checks.not_found(f"{device_field}.name", name)
        elif not any(source in volumes[name] for source in _BLOCK_SOURCES):
            detail = (
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block "
                "mode"
            )
            yield checks.invalid(f"{device_field}.name", name, detail)
        yield from _validate_container_path(
            container_path, f"{device_field}.devicePath", seen_paths
        )
        if ".." in container_path.split("/"):
            detail = "can not contain backsteps ('..')"
            yield checks.invalid(f"{device_field}.devicePath", container_path, detail)
        else:
            seen_paths.add(container_path)
        if name in mount_paths:
            yield checks.invalid(
                f"{device_field}.name", name, "must not already exist in volumeMounts"
            )
        if container_path in mount_paths.values():
            detail = "must not already exist as a path in volumeMounts"
            yield checks.invalid(f"{device_field}.devicePath", container_path, detail)
        if name:
            seen_names.add(name)
