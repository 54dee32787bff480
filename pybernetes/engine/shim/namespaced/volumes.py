"""Clones the host's path of a volume, with the mount flags that its container gets."""

import os
import stat

from pybernetes.linux.mounting import MS, copy_mount, opened

from ...spec import Mount, Spec, StartError
from .devices import device_flags, is_harmless

AS_ON_THE_HOST = 0
PROPAGATION = {"": MS.PRIVATE, "HostToContainer": MS.SLAVE, "Bidirectional": AS_ON_THE_HOST}
"""The mount flag for each mountPropagation. Without a flag, a clone propagates as on the host."""


def clone_volume(mount: Mount, spec: Spec) -> int:
    """Return the descriptor of a clone. Raises OSError, StartError."""
    if not mount.is_resolved:
        return _clone(mount.source, mount, spec)
    # Another container may put a symlink into a subPath at any time. So the path is opened once,
    # and then checked and cloned through /proc/self/fd.
    with opened(mount.source, os.O_NOFOLLOW) as fd_path:
        if os.readlink(fd_path) != mount.source or stat.S_ISLNK(os.stat(fd_path).st_mode):
            text = "the subPath has changed since it was checked"
            raise StartError(f"mounting {mount.source}: {text}")
        return _clone(fd_path, mount, spec)


def _clone(path: str, mount: Mount, spec: Spec) -> int:
    """Clone a tree of mounts. `top_flags` apply only to its top, and `recursive_flags` to all."""
    top_flags = MS.RDONLY if mount.read_only else 0
    # Device files are disabled, unless the container is privileged or this is a standard device.
    recursive_flags = 0 if is_harmless(mount.source) else device_flags(spec)
    if mount.recursive_read_only:
        recursive_flags |= top_flags
    return copy_mount(
        path,
        recursive_flags,
        top_attributes=top_flags,
        propagation=PROPAGATION[mount.propagation],
        userns=spec.userns,
    )
