"""What is put into a container's root, and in which order.

The root begins with the image or the host's files, and with /proc, /sys and /dev. `lay_out` then
directs a `RootBuilder`: either real mounts (`namespaced/root.py`), or the tracer's imitation of
them (`traced/mount_points.py`). Source: runc, prepareRootfs; containerd, WithMounts.
"""

from typing import Protocol

from ...spec import Mount, Spec

HOSTS = "/etc/hosts"
"""The one shared file that stays writable under a read-only root, as the kubelet mounts it."""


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
    for mount in bind_mounts(spec):
        root.mount(mount)
    for path in spec.volumes:
        root.add_image_volume(path)
    root.create_directory(spec.working_dir or "/")  # after the mounts, as it may be in a volume
    if spec.read_only_root:
        root.make_read_only()


def bind_mounts(spec: Spec) -> list[Mount]:
    """Return the shared files of /etc and the volumes, each once."""
    shared_files = [
        Mount(source, target, read_only=spec.read_only_root and target != HOSTS)
        for target, source in spec.etc.items()
    ]
    return list(dict.fromkeys([*shared_files, *spec.mounts_in_order()]))
