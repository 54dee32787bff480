"""The volume mounts of a container. Pure.

Source: kubelet, pkg/kubelet/kubelet_pods.go (makeMounts, resolveRecursiveReadOnly).
"""

import posixpath
from collections.abc import Iterable, Mapping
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

    Volumes whose files the agent writes are always mounted read-only.
    """
    read_only_volumes = {each.name for each in contents if is_read_only(each)}
    volume_mounts = [
        Mount(
            volume=each.name,
            target=posixpath.normpath(posixpath.join("/", each.mount_path)),
            sub_path=_sub_path(each, variables),
            read_only=each.read_only or each.name in read_only_volumes,
            recursive_read_only=_is_recursive(each),
            if_possible=each.recursive_read_only == "IfPossible",
            propagation=_propagation(each),
        )
        for each in container.volume_mounts
    ]
    return sorted(volume_mounts, key=lambda mount: mount.target)


def devices(container: Container, host_paths: Mapping[str, PurePath]) -> dict[str, str]:
    """Map a container's volumeDevices paths to device paths on the host."""
    for each in container.volume_devices:
        if each.name not in host_paths:
            text = f'cannot find volume "{each.name}" to pass into container "{container.name}"'
            raise ConfigError(text)
    return {each.device_path: str(host_paths[each.name]) for each in container.volume_devices}


def _sub_path(mount: VolumeMount, variables: Mapping[str, str]) -> str:
    if not mount.sub_path_expr:
        return relative_path(mount.sub_path)
    names = [match[2] for match in REFERENCE.finditer(mount.sub_path_expr) if match[1] != "$"]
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
