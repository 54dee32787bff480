"""Maps paths under /var/lib/kubelet into a node's data directory, without any I/O.

The manifests of CSI drivers and device plugins expect the kubelet's directory. So the path that
they use "on the node", such as /var/lib/kubelet/pods/x, is really DATA_DIR/volumes/x "on the host".
"""

from pathlib import Path
from typing import Final

PATH: Final = Path("/var/lib/kubelet")
ENTRIES: Final = {
    "device-plugins": "device-plugins",
    "plugins": "plugins",
    "plugins_registry": "plugins_registry",
    "pods": "volumes",
}
"""The subdirectories that the node agent uses, and their names in the data directory."""
REST: Final = "kubelet"
"""The subdirectory of the data directory with everything else."""


def on_host(path: Path, data_dir: Path) -> Path:
    """Return where a node's path is on the host."""
    if not path.is_relative_to(PATH) or path.is_relative_to(data_dir):
        return path
    parts = path.relative_to(PATH).parts
    if parts and parts[0] in ENTRIES:
        return data_dir.joinpath(ENTRIES[parts[0]], *parts[1:])
    return data_dir.joinpath(REST, *parts)


def on_node(path: Path, data_dir: Path) -> Path:
    """Undo `on_host` for a path in one of the `ENTRIES`."""
    first, *rest = path.relative_to(data_dir).parts
    name_on_node = next(name for name, name_on_host in ENTRIES.items() if name_on_host == first)
    return PATH.joinpath(name_on_node, *rest)
