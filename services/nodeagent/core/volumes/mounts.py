"""The volume mounts of a container. Pure.

Source: kubelet, pkg/kubelet/kubelet_pods.go (makeMounts, resolveRecursiveReadOnly).
"""

import posixpath
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import PurePath

from pybernetes.api.core_v1 import Container, VolumeMount
from pybernetes.primitives.dataclass import dataclass

from ..pods.environment import REFERENCE, ConfigError, expand
from .kinds import Content, is_read_only
from .written import relative_path


@dataclass(frozen=True, slots=True)
class Mount:
    """A volume mount of a container."""

    volume: str
    target: str
    sub_path: str
    read_only: bool
    recursive_read_only: bool = False
    """Submounts are read-only too."""
    if_possible: bool = False
    """`IfPossible`: fall back to a plain read-only mount if the kernel lacks support."""
    propagation: str = ""
    """The mount propagation mode: HostToContainer, Bidirectional or empty."""


def mounts(
    container: Container, variables: Mapping[str, str], contents: Iterable[Content] = ()
) -> list[Mount]:
    """Return a container's mounts, parents before children.

    `variables` is the container's environment, for subPathExpr. `contents` describes the pod's
    volumes. Those whose files the agent writes, such as ConfigMaps, are always mounted read-only.
    """
    read_only_volumes = {content.name for content in contents if is_read_only(content)}
    volume_mounts = [
        Mount(
            volume=mount.name,
            target=posixpath.normpath(posixpath.join("/", mount.mount_path)),
            sub_path=_sub_path(mount, variables),
            read_only=mount.read_only or mount.name in read_only_volumes,
            recursive_read_only=_is_recursive(mount),
            if_possible=mount.recursive_read_only == "IfPossible",
            propagation=_propagation(mount),
        )
        for mount in container.volume_mounts
    ]
    return sorted(volume_mounts, key=lambda mount: mount.target)


def check_recursion_is_optional(mount: Mount) -> None:
    """Raise ConfigError if a mount requires its submounts to be read-only."""
    if mount.recursive_read_only and not mount.if_possible:
        text = "requested recursive read-only mode, but it is not supported by the runtime"
        raise ConfigError(f'volume "{mount.volume}" {text}')


def without_recursion(mount: Mount) -> Mount:
    """Return a mount for a runtime that cannot make submounts read-only. Raises ConfigError."""
    check_recursion_is_optional(mount)
    return replace(mount, recursive_read_only=False)


def devices(container: Container, host_paths: Mapping[str, PurePath]) -> dict[str, str]:
    """Map a container's volumeDevices paths to device paths on the host."""
    for device in container.volume_devices:
        if device.name not in host_paths:
            text = f'cannot find volume "{device.name}" to pass into container "{container.name}"'
            raise ConfigError(text)
    return {device.device_path: str(host_paths[device.name]) for device in container.volume_devices}


def _sub_path(mount: VolumeMount, variables: Mapping[str, str]) -> str:
    if not mount.sub_path_expr:
        return relative_path(mount.sub_path)
    matches = REFERENCE.finditer(mount.sub_path_expr)
    names = [match["name"] for match in matches if not match["escaped"]]
    if missing := sorted({name for name in names if not variables.get(name)}):
        raise ConfigError(f"missing value for {', '.join(missing)}")
    return relative_path(expand(mount.sub_path_expr, variables, "subPathExpr"))


def _propagation(mount: VolumeMount) -> str:
    mode = mount.mount_propagation or ""
    return "" if mode == "None" else mode


def _is_recursive(mount: VolumeMount) -> bool:
    if mount.recursive_read_only in (None, "Disabled"):
        return False
    prefix = f'volume "{mount.name}" requested recursive read-only mode, but it is'
    if not mount.read_only:
        raise ConfigError(f"{prefix} not read-only")
    if propagation := _propagation(mount):
        raise ConfigError(f'{prefix} not compatible with propagation "{propagation}"')
    return True
