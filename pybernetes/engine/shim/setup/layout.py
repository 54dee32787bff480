"""What is put into a container's root file system, and in which order.

At first, the root has the image's or the host's files, and /proc, /sys and /dev. `lay_out` adds the
rest through a `RootBuilder`. One builder makes real mounts (`namespaced/root.py`). The other
imitates them for the tracer (`traced/mount_points.py`).

Source: runc, prepareRootfs; containerd, WithMounts.
"""

from contextlib import suppress
from os.path import normpath
from typing import NamedTuple, Protocol

from ...spec import Mount, Spec

HOSTS = "/etc/hosts"
"""Of the files that containers share in /etc, only this one stays writable under a read-only root.

The kubelet mounts it in the same way.
"""


class ImageVolume(NamedTuple):
    """A directory that the image declares with VOLUME.

    Differs: if the directory lies inside another volume, it shows that volume's files, and not a
    copy of the image's. A copy would hide the data that earlier releases stored there. With
    `volumes_cover_mounts`, it shows the image's.
    """

    target: str


class RootBuilder(Protocol):
    """Changes a container's root. All paths are the container's, and may lead through symlinks."""

    def write_file(self, path: str, text: str) -> None:
        """Replace a file."""

    def mount(self, mount: Mount) -> None:
        """Apply a mount that `bind_mounts` returned; create its mount point if that is missing."""

    def add_image_volume(self, path: str) -> None:
        """Keep a directory writable under a read-only root, with the image's files in it."""

    def create_directory(self, path: str) -> None:
        """Create a directory with its parents, unless it exists."""

    def make_read_only(self) -> None:
        """Refuse writes outside the mounts."""


def lay_out(spec: Spec, root: RootBuilder) -> None:
    """Put a spec's files, mounts and working directory into a root."""
    for path, text in spec.files.items():
        root.write_file(path, text)
    image_volumes = [ImageVolume(path) for path in spec.volumes]
    mounts: list[Mount | ImageVolume] = [*image_volumes, *bind_mounts(spec)]
    mounts.sort(key=lambda mount: depth_of(mount.target))  # parents first, so that none is hidden
    for mount in mounts:
        if isinstance(mount, ImageVolume):
            root.add_image_volume(mount.target)
        else:
            root.mount(mount)
    # The working directory may be in an NFS volume that denies access to the root user, but not to
    # the container's user. So a refusal is no error yet: that user enters the directory later.
    with suppress(PermissionError):
        root.create_directory(spec.working_dir or "/")
    if spec.read_only_root:
        root.make_read_only()


def bind_mounts(spec: Spec) -> list[Mount]:
    """Return the volumes, and the shared files of /etc that no volume replaces."""
    by_target = {
        target: Mount(source, target, read_only=spec.read_only_root and target != HOSTS)
        for target, source in spec.etc.items()
    }
    by_target.update({normpath(mount.target): mount for mount in spec.mounts})
    return list(by_target.values())


def depth_of(path: str) -> int:
    """Return the number of names in an absolute path."""
    return normpath(path).count("/")
