"""What a pod's containers share apart from the network: IPC, shared memory and sysctls.

All of it is mounted on files in the pod's directory, where it can be found for cleanup. Everything
here blocks for milliseconds; the runtime calls it in a thread.
"""

import os
from collections.abc import Mapping
from ipaddress import IPv4Address
from pathlib import Path

from pybernetes.engine.host import user_namespace
from pybernetes.engine.spec import IDS_PER_NAMESPACE
from pybernetes.linux import mounting, namespaces
from pybernetes.machinery.host_restrictions import format_needs_root

from ...core.pods.sysctls import namespace_of, normalize
from ..protocol import SandboxConfig
from .files import PodFiles
from .network import in_namespaces, unshare_to

PODS_MAX = (1 << 16) - 2
"""The maximum number of pods with a user namespace."""
SHM_OPTIONS = "mode=1777,size=64m"
"""The mount options of /dev/shm, as in containerd and Docker."""


def create_shared(files: PodFiles) -> None:
    """Create the IPC namespace if it is missing, and mount the tmpfs for /dev/shm."""
    if not files.ipcns.exists():
        unshare_to(files.ipcns, namespaces.IPC, "ipc")
    files.shm.mkdir()
    mounting.mount("shm", files.shm, "tmpfs", mounting.MS.INERT, SHM_OPTIONS)


def remove_shared(files: PodFiles) -> None:
    """Undo `create_shared`, even a partial one."""
    for path in (files.ipcns, files.shm, files.userns):
        while os.path.ismount(path):
            mounting.unmount(path)
    files.ipcns.unlink(missing_ok=True)
    files.userns.unlink(missing_ok=True)
    if files.shm.exists():
        files.shm.rmdir()


def first_user(ip: str) -> int:
    """Return the host UID of root in a pod's user namespace; pods' ranges do not overlap.

    The 32-bit UIDs are divided into ranges of IDS_PER_NAMESPACE. The pod's IP address chooses one.
    """
    range_number = int(IPv4Address(ip)) % PODS_MAX + 1  # range 0 has the host's own users
    return range_number * IDS_PER_NAMESPACE


def unsupported_reason(config: SandboxConfig, *, has_namespaces: bool) -> str:
    """Return why a sandbox config is unsupported on this node; empty if it is supported.

    `has_namespaces` says whether the node has the privileges to create namespaces for its pods.
    """
    if not (config.host_users or has_namespaces):
        return format_needs_root("hostUsers: false")
    for name in config.sysctls:
        if not (has_namespaces or user_namespace.is_inside()):
            return f'sysctl "{name}" needs root, or a cluster with images and pod networks'
        kind = namespace_of(normalize(name))
        if not kind:
            return f'sysctl "{name}" is not in a separate kernel namespace'
        is_host_namespace = config.host_network if kind == "net" else config.host_ipc
        if is_host_namespace:
            return f'sysctl "{name}" not allowed with host {kind} enabled'
    return ""


def set_sysctls(files: PodFiles, sysctls: Mapping[str, str]) -> None:
    """Set sysctls in a pod's namespaces. Raises OSError that names the failed one."""

    def write() -> None:
        for name, value in sysctls.items():
            # Dots and slashes swap: `net.ipv4.conf.eth0/1.forwarding` is the file
            # `net/ipv4/conf/eth0.1/forwarding`.
            path = Path("/proc/sys", normalize(name).translate({ord("."): "/", ord("/"): "."}))
            try:
                path.write_text(value)
            except OSError as error:
                raise OSError(error.errno, f'sysctl "{name}": {error.strerror}') from error

    in_namespaces([path for path in (files.netns, files.ipcns) if path.exists()], write)
