"""What is put into a container's root, and in which order.

The root begins with the image or the host's files, and with /proc, /sys and /dev. `lay_out` then
directs a `RootBuilder`: either real mounts (`namespaced/root.py`), or the tracer's imitation of
them (`traced/mount_points.py`). Source: runc, prepareRootfs; containerd, WithMounts.
"""

from contextlib import suppress
from os.path import normpath
from typing import NamedTuple, Protocol

from ...spec import Mount, Spec

HOSTS = "/etc/hosts"
"""The one shared file that stays writable under a read-only root, as the kubelet mounts it."""


class ImageVolume(NamedTuple):
    """A directory that the image declares with VOLUME.

    Differs: inside another volume it is a directory of that one, and not a copy of the image's.
    Data that earlier releases stored there would otherwise be hidden.
    """

    target: str


class RootBuilder(Protocol):
    """Changes a container's root. All paths are the container's, and may lead through symlinks."""

    def write_file(self, path: str, text: str) -> None:
        """Replace a file."""

    def mount(self, mount: Mount) -> None:
        """Show one of `bind_mounts`, and create its mount point if that is missing."""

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
    # The working directory may be in a volume. On NFS that may be closed to root, but open to the
    # container's user, who tries to enter the directory later.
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
