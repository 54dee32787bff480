"""Local PVs on a block device with `volumeMode: Filesystem`: formats, mounts and expands it.

Each pod has its own mount of the one file system, so the last pod's teardown releases the device.

Source: Kubernetes pkg/volume/local (MountDevice), staging/src/k8s.io/mount-utils (FormatAndMount,
ResizeFs).
"""

import asyncio
from pathlib import Path
from typing import Final

from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.host.privileges import is_host_root
from pybernetes.uninterrupted import finish, in_thread

from ..core.pods.environment import ConfigError
from ..core.volumes.expansion import ExpansionError
from ..core.volumes.kinds import Local, Remote
from . import ownership, remote

DEFAULT_TYPE: Final = "ext4"
_NO_SIGNATURE: Final = 2
"""The exit status of blkid for a device without a file system or a partition table."""
_MKFS_OPTIONS: Final = {"ext3": ("-F", "-m0"), "ext4": ("-F", "-m0"), "xfs": ("-f",)}


class Disks:
    """Mounts one device at a time, so that two pods never both format it."""

    def __init__(self, owners: OwnerKeeping) -> None:
        self._owners = owners
        self._lock = asyncio.Lock()

    async def mount(self, volume: Local, target: Path, group: int | None, policy: str) -> Path:
        """Mount a device if necessary and return the path. Raises ConfigError or OSError.

        `group` and `policy` are the pod's fsGroup and fsGroupChangePolicy.
        """
        if not is_host_root():
            raise ConfigError(f'mounting the block device "{volume.path}" needs root')
        if not await in_thread(remote.is_mounted, target):
            fs_type = volume.type or DEFAULT_TYPE
            async with self._lock:
                # A cancellation must not leave a disk half formatted.
                await finish(_format_if_empty(volume, fs_type))
                # The code for network volumes (`remote`) can mount a device too. The mount is not
                # read-only, which would fail beside another pod's mount of the device. The
                # containers' bind mounts get that flag instead.
                await remote.mount(
                    Remote(volume.name, fs_type, volume.path, volume.options), target
                )
        if not volume.read_only and "ro" not in volume.options:
            # Give the files to the fsGroup.
            await in_thread(ownership.ensure, target, group, self._owners, policy=policy)
        return target


async def expand(device: str, mount_point: Path) -> None:
    """Grow a mounted file system to the size of its device. Raises ExpansionError."""
    commands = {
        "ext3": ("resize2fs", device),
        "ext4": ("resize2fs", device),
        "xfs": ("xfs_growfs", "-d", str(mount_point)),
        "btrfs": ("btrfs", "filesystem", "resize", "max", str(mount_point)),
    }
    try:
        probe = ("-p", "-s", "TYPE", "-o", "value", device)
        status, output = await remote.run("blkid", *probe, subject=device)
        if status:
            raise ExpansionError(f'failed to get the format of "{device}": {output.strip()}')
        fs_type = output.strip()
        if fs_type not in commands:
            text = f"resize of format {fs_type} is not supported for device {device}"
            raise ExpansionError(f"ResizeFS.Resize - {text} mounted at {mount_point}")
        program, *arguments = commands[fs_type]
        status, output = await finish(remote.run(program, *arguments, subject=device))
    except (ConfigError, OSError) as error:
        raise ExpansionError(f"resize of device {device} failed: {error}") from error
    if status:
        text = f"resize of device {device} failed: exit status {status}"
        raise ExpansionError(f"{text}. {program} output: {output}")


async def _format_if_empty(volume: Local, fs_type: str) -> None:
    device = volume.path
    status, output = await remote.run("blkid", "-p", device, subject=device)
    if status == 0:
        return
    if status != _NO_SIGNATURE or output:  # with output, the device could not be read
        raise ConfigError(f'failed to get the format of "{device}": {output.strip()}')
    if volume.read_only or "ro" in volume.options:
        raise ConfigError(f'cannot mount the unformatted disk "{device}" read-only')
    options = _MKFS_OPTIONS.get(fs_type, ())
    status, output = await remote.run(f"mkfs.{fs_type}", *options, device, subject=device)
    if status:
        raise ConfigError(f'failed to format "{device}" as {fs_type}: {output.strip()}')
