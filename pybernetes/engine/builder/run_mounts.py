"""Creates the files and directories of the host that a RUN's container mounts.

These are /etc/hosts, /etc/resolv.conf, and the sources of `RUN --mount`. Under the tracer, nothing
is really mounted.
"""

import asyncio
import os
import stat
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path

from pybernetes.linux import mounting, ownership_records
from pybernetes.linux.files import read_if_present
from pybernetes.linux.ownership_records import Ownership

from .. import spec
from ..host import user_namespace
from ..images.layers import POLL_INTERVAL_S
from .cache import cache_key, layer_kind
from .core.mounts import RunMount
from .core.steps import SCRIPT_PATH, Run
from .workspace import Workspace

HOSTNAME = "pybernetes-build"
TEXT_MODE = 0o644
SCRIPT_MODE = 0o755
TMPFS_MODE = 0o1777


class MountSources:
    """The sources of one container's mounts. Raises ValueError and OSError."""

    def __init__(self, workspace: Workspace, directory: Path, cleanup: ExitStack) -> None:
        """New files go into `directory`. Locks and tmpfs mounts last until `cleanup` is closed."""
        self._workspace = workspace
        self._cleanup = cleanup
        self._unused_paths = (directory / f"mount-{number}" for number in count())

    async def create(self, step: Run, bind_copies: Mapping[RunMount, Path]) -> list[spec.Mount]:
        """Return all mounts of a step. `bind_copies` has the files that its bind mounts show."""
        hosts = f"{read_if_present('/etc/hosts')}\n127.0.0.1 localhost {HOSTNAME}\n"
        resolv_conf = f"{read_if_present('/etc/resolv.conf')}\n"
        container_mounts = [
            self._create_text_mount("/etc/hosts", hosts, TEXT_MODE),
            self._create_text_mount("/etc/resolv.conf", resolv_conf, TEXT_MODE),
        ]
        if step.script:
            container_mounts.append(self._create_text_mount(SCRIPT_PATH, step.script, SCRIPT_MODE))
        cache_directories = await self._lock_caches(step.mounts_of_type("cache"))
        for mount in step.mounts:
            source: Path | None
            if mount.type == "bind":
                source = bind_copies[mount]
            elif mount.type == "cache":
                source = cache_directories[mount]
            elif mount.type == "tmpfs":
                source = self.create_tmpfs(mount.size)
            else:
                source = self._write_secret(mount)
            if source is not None:
                container_mounts.append(
                    spec.Mount(str(source), mount.target, read_only=mount.is_read_only)
                )
        return container_mounts

    def create_tmpfs(self, size: str = "") -> Path:
        """Return an empty tmpfs, or under the tracer a directory that stands in for one."""
        path = next(self._unused_paths)
        path.mkdir()
        if not self._workspace.mode.is_traced:
            options = f"size={size}" if size else ""
            flags = mounting.MS.INERT
            mounting.mount("tmpfs", path, "tmpfs", flags, options)
            self._cleanup.callback(mounting.unmount, path)
        elif size:
            self._workspace.progress.show_once(
                "warning: under the tracer, a tmpfs is a directory without a size limit"
            )
        self._set_owner(path, mode=TMPFS_MODE)
        return path

    def _create_text_mount(self, target: str, text: str, mode: int) -> spec.Mount:
        path = next(self._unused_paths)
        path.write_bytes(os.fsencode(text))
        self._set_owner(path, mode=mode)
        return spec.Mount(str(path), target, read_only=True)

    def _write_secret(self, mount: RunMount) -> Path | None:
        """Return a secret's file; None if the secret is only a variable, or is not given."""
        secret = self._workspace.request.secrets.get(mount.id)
        if secret is None and mount.is_required:
            raise ValueError(f"the secret is missing; add --secret id={mount.id},src=FILE")
        if secret is None or not mount.target:
            return None
        path = next(self._unused_paths)
        path.write_bytes(secret)
        self._set_owner(path, uid=mount.uid, gid=mount.gid, mode=mount.mode)
        return path

    async def _lock_caches(self, mounts: Sequence[RunMount]) -> dict[RunMount, Path]:
        """Return the directory of each cache mount. Several mounts may share one."""
        # Builds that store the owners of files in different ways must not share a cache.
        ownership_format = layer_kind(self._workspace.store)
        mounts_by_key: dict[str, list[RunMount]] = {}
        for mount in mounts:
            key = cache_key(ownership_format, mount.id, mount.uid, mount.gid, mount.mode)
            mounts_by_key.setdefault(key, []).append(mount)
        directories: dict[RunMount, Path] = {}
        for key in sorted(mounts_by_key):  # all builds lock in one order, so none can deadlock
            directory = await self._ensure_and_lock_cache(key, mounts_by_key[key])
            directories |= dict.fromkeys(mounts_by_key[key], directory)
        return directories

    async def _ensure_and_lock_cache(self, key: str, mounts: Sequence[RunMount]) -> Path:
        """Create a cache's directory if it is missing, wait for its lock, and return it."""
        caches = self._workspace.cache.mounts
        is_exclusive = any(mount.is_exclusive for mount in mounts)
        first = mounts[0]  # the others have the same ID, owner and mode
        set_owner = partial(self._set_owner, uid=first.uid, gid=first.gid, mode=first.mode)
        while True:
            caches.ensure(key, set_owner)
            if directory := caches.try_lock(key, self._cleanup, is_exclusive=is_exclusive):
                return directory
            self._workspace.progress.show_once(
                f"waiting for another build to release the cache {first.id}"
            )
            await asyncio.sleep(POLL_INTERVAL_S)  # a blocking flock could not be cancelled

    def _set_owner(self, path: Path, *, mode: int, uid: int = 0, gid: int = 0) -> None:
        """Set the owner and the mode that the container sees."""
        if self._workspace.store.owners.are_recorded:
            # The real owner stays. The container is shown the owner in this record instead.
            file_type = stat.S_IFMT(path.stat().st_mode)
            ownership_records.write(path, Ownership(uid, gid, file_type | mode))
        else:
            os.chown(path, user_namespace.nearest_uid(uid), user_namespace.nearest_gid(gid))
            path.chmod(mode)
