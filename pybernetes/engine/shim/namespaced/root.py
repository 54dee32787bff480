"""Builds a container's root from real mounts, and makes it this process's root.

There are two phases. First, each path of the host that the container needs is cloned. Everything
else happens after pivot_root, so no symlink in an image or a volume can lead to the host's files.

The root is an image if the spec has `layers`. Otherwise the container runs on the host's files.
"""

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from pybernetes.linux import capabilities, mounting, users
from pybernetes.linux.mounting import MS

from ...spec import Mount, Spec
from ..setup.layout import bind_mounts, lay_out
from . import devices, host_files, kernel_files, mount_points, overlays
from .volumes import clone_volume


def enter_new_root(spec: Spec) -> None:
    """Build the root, and pivot into it. Raises OSError, StartError."""
    # Volumes are cloned while the mounts still propagate, which some of them must keep doing.
    volume_clones = {mount: clone_volume(mount, spec) for mount in bind_mounts(spec)}
    # Each pod lengthens the host's mount table, so only the part that is needed is listed. A
    # container with an image needs only the cgroup mounts.
    host_mounts = mounting.below(kernel_files.CGROUPS if spec.layers else "/")
    proc_atime = mounting.atime_flags("/proc")
    mounting.change("/", MS.REC | MS.PRIVATE)
    dev_entries = devices.collect(spec)
    # Both branches mount the future root on `root` in the container's scratch directory.
    if spec.layers:
        overlays.mount_image(spec)
        host_parts = None
    else:
        host_parts = host_files.mount_root(spec, host_mounts)
    # Disable imports: after the pivot, an import would run the image's code, as root.
    sys.meta_path.clear()
    with mounting.pivoted(f"{spec.scratch}/root") as old_root:
        writable_root_mounts = host_files.complete_root(spec, host_parts) if host_parts else []
        kernel_files.mount_proc(host_atime=proc_atime)
        kernel_files.mount_sys(spec, host_sys=f"{old_root}/sys")
        kernel_files.mount_cgroups(spec, host_mounts)
        devices.mount_dev(spec, dev_entries)
        if host_parts:
            host_files.mask_private_files(host_parts)
        if spec.masked_proc and not spec.privileged:
            kernel_files.mask()
        with _as_container_root(spec):
            lay_out(spec, _MountedRoot(spec, volume_clones, writable_root_mounts))


@contextmanager
def _as_container_root(spec: Spec) -> Iterator[None]:
    """Let new files belong to root of the spec's user namespace, if it has one."""
    if not spec.first_user:
        yield
        return
    users.set_owner(spec.first_user)
    # Changing the UID for new files has dropped CAP_CHOWN and the like, so restore them.
    capabilities.keep_now(capabilities.ALL)
    yield
    users.set_owner(0)


class _MountedRoot:
    """The `RootBuilder` through which `lay_out` adds files and volumes, after pivot_root."""

    def __init__(
        self, spec: Spec, volume_clones: Mapping[Mount, int], writable_root_mounts: Sequence[str]
    ) -> None:
        """`writable_root_mounts` count as a part of the root, not as volumes."""
        self._spec = spec
        self._volume_clones = volume_clones
        self._writable_root_mounts = writable_root_mounts
        self._volume_targets: list[str] = []
        """The resolved targets of the volumes so far.

        `mount_points` covers a directory with a tmpfs if it cannot create an entry there. Passing
        this list as `keep` forbids that inside the volumes.
        """
        self._image_volume_clones: dict[str, int] = {}
        """The image's own VOLUME directories, cloned before any volume can hide them."""
        if spec.volumes_cover_mounts:
            for path in spec.volumes:
                self.create_directory(path)
                self._image_volume_clones[path] = mounting.copy_mount(path)

    def write_file(self, path: str, text: str) -> None:
        mount_points.replace_file(path, text)

    def mount(self, mount: Mount) -> None:
        """Attach a volume. If it covers /dev, an unprivileged container keeps its own devices."""
        if os.path.realpath(mount.target) == "/dev" and not self._spec.privileged:
            with devices.keeping_own_devices(self._spec):
                self._attach(mount)
        else:
            self._attach(mount)

    def _attach(self, mount: Mount) -> None:
        target = mount_points.attach(
            self._volume_clones[mount], mount.target, keep=self._volume_targets
        )
        self._volume_targets.append(target)

    def add_image_volume(self, path: str) -> None:
        """Make a directory a mount of its own, so that it stays writable under a read-only root."""
        if path in self._image_volume_clones:
            mount_points.attach(self._image_volume_clones[path], path, keep=self._volume_targets)
            return
        self.create_directory(path)
        mounting.mount(path, path, flags=MS.BIND | MS.REC)

    def create_directory(self, path: str) -> None:
        mount_points.create_directory(path, keep=self._volume_targets)

    def make_read_only(self) -> None:
        mount_points.remount_read_only("/")
        for path in self._writable_root_mounts:
            is_covered = mounting.is_below(path, *self._volume_targets) or not os.path.ismount(path)
            if not is_covered:
                mount_points.remount_read_only(path)
