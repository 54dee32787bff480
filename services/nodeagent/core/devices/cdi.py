"""Container Device Interface (CDI): applies a vendor's spec files to a container.

CDI gives each device a name. Spec files on the node map a name to *edits* of a container: device
nodes, mounts and environment variables.

Source: CNCF's container-device-interface, SPEC.md.
"""

from collections.abc import Iterable, Iterator
from dataclasses import field

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..pods.environment import ConfigError

FAILED = "CDI device injection failed"
UNSUPPORTED_EDITS = ("hooks", "intelRdt", "netDevices")
"""Edits that only a CDI-aware runtime can apply."""


@dataclass(frozen=True, slots=True)
class HostPath:
    """A host path that is mounted into a container."""

    source: str
    target: str
    read_only: bool


@dataclass(slots=True)
class Edits:
    """The container edits that a container's devices require."""

    env: dict[str, str] = field(default_factory=dict)
    mounts: list[HostPath] = field(default_factory=list)
    """The mounts of CDI devices, whose sources must exist."""
    plugin_mounts: list[HostPath] = field(default_factory=list)
    """The mounts of device plugins, whose sources are treated as hostPaths without a type."""
    devices: dict[str, str] = field(default_factory=dict)
    """Maps device paths in the container to paths on the host."""
    groups: list[int] = field(default_factory=list)
    default_env: dict[str, str] = field(default_factory=dict)
    """Environment variables that the container's `env` overrides."""
    annotations: dict[str, str] = field(default_factory=dict)
    """Container annotations, passed to a CRI runtime."""
    names: list[str] = field(default_factory=list)
    """CDI devices that are still to be resolved."""


def edits(names: Iterable[str], files: Iterable[Json], merged: Edits | None = None) -> Edits:
    """Resolve CDI device names (`vendor.com/class=name`) to edits. Raises ConfigError.

    `files` are the parsed spec files; if two define a device, the later one wins. If `merged` is
    given, the edits are added to it in place, and it is returned.
    """
    devices = {
        f"{file.get('kind')}={device.get('name')}": (file, device)
        for file in files
        for device in file.get("devices") or ()
    }
    merged = merged or Edits()
    applied: list[Json] = []
    for name in dict.fromkeys(names):
        if name not in devices:
            raise ConfigError(f"{FAILED}: unresolvable CDI devices {name}")
        for part in devices[name]:  # the spec file, then the device itself
            if all(part is not other for other in applied):  # apply spec-wide edits only once
                applied.append(part)
                _add_edits(merged, name, part.get("containerEdits") or {})
    return merged


def _add_edits(merged: Edits, name: str, container_edits: Json) -> None:
    for key in UNSUPPORTED_EDITS:
        if container_edits.get(key):
            raise ConfigError(f"{FAILED}: {name} has {key}, which require a CRI runtime")
    try:
        merged.env.update(_split_variables(container_edits.get("env") or ()))
        for mount in container_edits.get("mounts") or ():
            read_only = "ro" in (mount.get("options") or ())
            merged.mounts.append(HostPath(mount["hostPath"], mount["containerPath"], read_only))
        for node in container_edits.get("deviceNodes") or ():
            merged.devices[node["path"]] = node.get("hostPath") or node["path"]
        merged.groups += container_edits.get("additionalGids") or ()
    except KeyError as error:
        raise ConfigError(f"{FAILED}: the CDI spec of {name} lacks {error}") from error


def _split_variables(variables: Iterable[str]) -> Iterator[tuple[str, str]]:
    for variable in variables:
        name, _, value = variable.partition("=")
        yield name, value
