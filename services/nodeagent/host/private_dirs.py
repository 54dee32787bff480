"""The data directories of this user's clusters and nodes, which pods must not see.

The *registry* is a directory of symlinks in the user's state directory. Each node agent adds links
to its own directories. The agents of other clusters can then hide these from their pods, even while
the cluster that owns them is stopped.
"""

import hashlib
import os
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from pybernetes.linux.files import stop_inheritance

if TYPE_CHECKING:  # `pybernetes up` reads the registry before it loads anything slow
    from ..config import Config

MARKER: Final = ".hidden-from-pods"
"""The file that marks a registered directory.

A link in the registry is out of date if its target has neither this file nor a CA key.
"""
MODE: Final = 0o700


def protect(config: "Config") -> None:
    """Create the node's data directory for its owner only, and register the private directories."""
    config.data_dir.mkdir(parents=True, exist_ok=True, mode=MODE)
    dir_stat = config.data_dir.stat()
    is_shared = dir_stat.st_mode & stat.S_ISVTX  # the sticky bit, as on /tmp
    if dir_stat.st_uid == os.geteuid() and not is_shared:
        # Pods' files must not inherit a default ACL or a group from the user's home.
        stop_inheritance(config.data_dir)
        config.data_dir.chmod(MODE)
    for directory in own_directories(config):
        register(directory)


def own_directories(config: "Config") -> list[Path]:
    """Return the cluster's directories if the cluster is on this machine, otherwise the node's.

    In the first case, the node's data directory is CLUSTER/nodes/NAME. CLUSTER/pki is listed too if
    it is a symlink that leads outside.
    """
    data_dir = config.data_dir.resolve()
    cluster = data_dir.parent.parent
    if data_dir.parent.name != "nodes" or not _has_ca_key(cluster):
        return [data_dir]
    pki = (cluster / "pki").resolve()
    return [cluster] if pki.is_relative_to(cluster) else [cluster, pki]


def register(directory: Path) -> None:
    """Hide a directory from the containers that this user's nodes start from now on."""
    registry = _registry_dir()
    try:
        (directory / MARKER).touch()
        registry.mkdir(parents=True, exist_ok=True, mode=MODE)
        prune()
        link = registry / hashlib.sha256(os.fsencode(directory)).hexdigest()[:16]
        link.symlink_to(directory)
    # already registered by another node of the cluster, or by an earlier start
    except FileExistsError:
        return
    except OSError as error:
        from pybernetes.logs import get_logger

        get_logger("private-dirs").warning(
            "cannot hide the directory from pods of other clusters",
            path=str(directory),
            why=str(error),
        )


def registered_directories() -> list[Path]:
    """Return the registered directories that still hold data."""
    return [link.resolve() for link in _registry_links() if is_private(link)]


def prune() -> None:
    """Unregister the directories that no longer hold data. Raises OSError."""
    for link in _registry_links():
        if not is_private(link):
            link.unlink(missing_ok=True)


def _registry_links() -> list[Path]:
    try:
        return list(_registry_dir().iterdir())
    except OSError:  # nothing is registered, or `register` has already reported the error
        return []


def is_private(directory: Path) -> bool:
    """Return whether a directory holds the data of a cluster or a node."""
    return _has_ca_key(directory) or os.path.exists(directory / MARKER)


def _has_ca_key(directory: Path) -> bool:
    return os.path.exists(directory / "pki" / "ca.key")


def _registry_dir() -> Path:
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return Path(state, "pybernetes", "data-dirs")
