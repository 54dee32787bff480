"""Creates or checks the paths of hostPath volumes and local PVs.

Source: Kubernetes pkg/volume/hostpath/host_path.go, pkg/volume/local/local.go.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from pybernetes.linux.presence import exists, is_dir

from ..core.pods.environment import ConfigError
from ..core.volumes import kubelet_dir
from ..core.volumes.kinds import Host, Local
from ..host import log_links, public_paths

LOGS: Final = Path("/var/log")
OWN_LOGS: Final = (log_links.PODS, log_links.CONTAINERS)
"""The subdirectories of /var/log that each node has for itself."""
CREATING_TYPES: Final = ("", "DirectoryOrCreate", "FileOrCreate")
"""The types of a hostPath that is created if it is missing."""


def prepare_host_path(content: Host, data_dir: Path) -> Path:
    """Check a hostPath against its type and return it. Raises OSError or ConfigError.

    Without a type, a missing path is created as a directory, as container runtimes do.
    """
    path = Path(content.path)
    if ".." in path.parts:
        raise ConfigError(f"invalid HostPath `{path}`: must not contain '..'")
    path = redirect(path, data_dir)
    if content.type in ("", "DirectoryOrCreate") and not exists(path):
        public_paths.create_directory(path)
    elif content.type == "FileOrCreate":
        public_paths.create_file(path)
    checks = {
        "": (path.exists, "path"),
        "Directory": (path.is_dir, "directory"),
        "DirectoryOrCreate": (path.is_dir, "directory"),
        "File": (path.is_file, "file"),
        "FileOrCreate": (path.is_file, "file"),
        "Socket": (path.is_socket, "socket file"),
        "CharDevice": (path.is_char_device, "character device"),
        "BlockDevice": (path.is_block_device, "block device"),
    }
    if content.type not in checks:
        raise ConfigError(f"{content.type} is an invalid volume type")
    check, description = checks[content.type]
    if not check():
        shown = content.node_path or content.path
        raise ConfigError(f"hostPath type check failed: {shown} is not a {description}")
    return path


def redirect(path: Path, data_dir: Path) -> Path:
    """Return where a hostPath is on the host, after creating the node's directories for it.

    Differs: nodes share a host, so each has its own /var/lib/kubelet and /var/log in its data
    directory.
    """
    moved = kubelet_dir.on_host(path, data_dir)
    if moved != path:  # the path is in /var/lib/kubelet
        for name, name_on_host in kubelet_dir.ENTRIES.items():
            public_paths.create_directory(data_dir / kubelet_dir.REST / name)  # a mount point
            if name == "pods":
                (data_dir / name_on_host).mkdir(exist_ok=True, mode=0o700)
            else:
                public_paths.create_directory(data_dir / name_on_host)
        return moved
    if path == LOGS or any(path.is_relative_to(LOGS / name) for name in OWN_LOGS):
        for name in OWN_LOGS:
            public_paths.create_directory(log_links.root_of(data_dir) / name)
        return log_links.root_of(data_dir) / path.relative_to(LOGS)
    return path


def host_logs(node_logs: Path) -> Iterator[Path]:
    """Yield the host's /var/log entries, creating a mount point for each in `node_logs`."""
    if not os.access(LOGS, os.R_OK):
        return
    for entry in sorted(LOGS.iterdir()):
        mount_point = node_logs / entry.name
        if entry.name in OWN_LOGS or entry.is_symlink() or mount_point.is_symlink():
            continue
        if not exists(mount_point):
            public_paths.create_mount_point(mount_point, source=entry)
        if is_dir(mount_point) == is_dir(entry):
            yield entry


def prepare_local_path(content: Local) -> Path:
    """Return the path of a local PV, creating it if allowed. Raises OSError or ConfigError."""
    path = Path(content.path)
    if content.may_create and not exists(path):
        # inaccessible to the host's other users
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        path.mkdir(exist_ok=True)
        path.chmod(0o777)  # writable by any container user
    shown = content.node_path or content.path
    if not exists(path):
        raise ConfigError(f'path "{shown}" does not exist')
    if content.is_device and not path.is_block_device():
        raise ConfigError(f'"{shown}" is not a block device')
    return path
